//! Stubs for unavailable imports, for workloads that are allowed to have them. Each stub function traps with
//! a message that names the import.

use wasmtime::Engine;
use wasmtime::bail;
use wasmtime::component::types::{ComponentFunc, ComponentItem};
use wasmtime::component::{Component, Linker, LinkerInstance, ResourceType};

use crate::guest::Guest;
use crate::world::World;

/// A placeholder resource type that is never instantiated.
struct MissingResource;

/// Links a stub for each import that the component's world does not grant.
pub(crate) fn link(
    world: World,
    linker: &mut Linker<Guest>,
    component: &Component,
    engine: &Engine,
) -> wasmtime::Result<()> {
    // A resource is defined at its first occurrence. Later occurrences refer to the same resource.
    let mut resources: Vec<ResourceType> = Vec::new();
    let component_type = component.component_type();
    for (name, import) in component_type.imports(engine) {
        let is_missing = !world.is_granted(name);
        match import.ty {
            ComponentItem::ComponentInstance(instance) => {
                let mut linker_instance = if is_missing { Some(linker.instance(name)?) } else { None };
                for (item, export) in instance.exports(engine) {
                    match (export.ty, &mut linker_instance) {
                        (ComponentItem::Resource(resource), linker_instance)
                            if !resources.contains(&resource) =>
                        {
                            resources.push(resource);
                            if let Some(linker_instance) = linker_instance {
                                linker_instance.resource(
                                    item,
                                    ResourceType::host::<MissingResource>(),
                                    |_, _| Ok(()),
                                )?;
                            }
                        }
                        (ComponentItem::ComponentFunc(function), Some(linker_instance)) => {
                            define_trap(linker_instance, item, &function, format!("{name}#{item}"))?;
                        }
                        _ => {}
                    }
                }
            }
            ComponentItem::ComponentFunc(function) if is_missing => {
                define_trap(&mut linker.root(), name, &function, name.to_owned())?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Defines a function that traps.
fn define_trap(
    linker_instance: &mut LinkerInstance<'_, Guest>,
    item: &str,
    function: &ComponentFunc,
    name: String,
) -> wasmtime::Result<()> {
    if function.async_() {
        return linker_instance.func_new_concurrent(item, move |_, _, _, _| {
            let name = name.clone();
            Box::pin(async move { bail!("import `{name}` is not available") })
        });
    }
    linker_instance.func_new(item, move |_, _, _, _| bail!("import `{name}` is not available"))
}
