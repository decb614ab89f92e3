//! Describes a world's functions for the engine, and adds their core functions to the glue.

use anyhow::{Context, Result, bail};
use heck::{ToLowerCamelCase, ToUpperCamelCase};
use shardloom_engine_abi::{
    Channel, ChannelEnd, CoreFunction, Export, Import, Interface, Resource, Signature, Waiting, World,
};
use wit_parser::abi::WasmType::{I32, I64};
use wit_parser::abi::{WasmSignature, WasmType};
use wit_parser::{
    Function, FunctionKind, InterfaceId, LiftLowerAbi, Mangling, ManglingAndAbi, Resolve, Type, TypeDefKind,
    WasmExport, WasmExportKind, WasmImport, WorldId, WorldItem, WorldKey,
};

use crate::glue::Glue;
use crate::layouts::Types;

/// Applies to asynchronous functions. The others stay synchronous.
const CALLBACK: ManglingAndAbi = ManglingAndAbi::Legacy(LiftLowerAbi::AsyncCallback);

const WALL_CLOCK: &str = "wasi:clocks/wall-clock@0.2.0";
const MONOTONIC_CLOCK: &str = "wasi:clocks/monotonic-clock@0.2.0";

struct Generator<'a> {
    resolve: &'a Resolve,
    world: WorldId,
    types: Types<'a>,
    glue: Glue,
}

/// `modules` names the interfaces that JavaScript imports.
pub(crate) fn generate(resolve: &Resolve, world: WorldId, modules: &[String]) -> Result<(World, Glue)> {
    let mut generator = Generator { resolve, world, types: Types::new(resolve, world)?, glue: Glue::new() };
    let world = &resolve.worlds[world];
    let imported = Vec::from_iter(world.imports.values().filter_map(interface_of));
    let find = |name: &str| imported.iter().copied().find(|id| resolve.id_of(*id).as_deref() == Some(name));
    let modules = modules.iter().map(|name| find(name).with_context(|| format!("{name} is not imported")));
    let modules = modules.collect::<Result<Vec<_>>>()?;

    // A function can return a resource of an interface that it uses. A world lists such interfaces first.
    let mut used = modules.clone();
    used.extend(world.exports.values().filter_map(interface_of));
    for id in world.exports.values().filter_map(interface_of).chain(imported.iter().rev().copied()) {
        if used.contains(&id) {
            used.extend(resolve.interface_direct_deps(id));
        }
    }
    for id in imported.iter().filter(|id| used.contains(id)) {
        generator.import_interface(*id, modules.contains(id))?;
    }
    if find(WALL_CLOCK).is_some() {
        let wall = generator.glue.import(WALL_CLOCK, "now", &[I32], &[]);
        let monotonic = generator.glue.import(MONOTONIC_CLOCK, "now", &[], &[I64]);
        generator.glue.clocks = Some((wall, monotonic));
    }
    for (key, item) in &world.exports {
        match item {
            WorldItem::Function(function) => generator.export(None, function)?,
            WorldItem::Interface { id, .. } => {
                for function in resolve.interfaces[*id].functions.values() {
                    generator.export(Some(key), function)?;
                }
            }
            WorldItem::Type { .. } => {}
        }
    }
    if generator.types.world.exports.iter().any(|export| export.task_return.is_some()) {
        generator.types.world.waiting = Some(generator.waiting());
    }
    Ok((generator.types.world, generator.glue))
}

fn interface_of(item: &WorldItem) -> Option<InterfaceId> {
    let WorldItem::Interface { id, .. } = item else { return None };
    Some(*id)
}

impl Generator<'_> {
    fn import_interface(&mut self, id: InterfaceId, is_module: bool) -> Result<()> {
        let definition = &self.resolve.interfaces[id];
        let module = self.resolve.id_of(id).context("an imported interface has no name")?;
        let mut interface = Interface { id: module.clone(), functions: Vec::new(), resources: Vec::new() };
        for (name, ty) in &definition.types {
            if self.resolve.types[*ty].kind != TypeDefKind::Resource {
                continue;
            }
            interface.resources.push(self.types.resources.len());
            self.types.resources.push(*ty);
            let drop = self.glue.import(&module, &format!("[resource-drop]{name}"), &[I32], &[]);
            let name = self.types.name(&name.to_upper_camel_case());
            let resource =
                Resource { name, drop, constructor: None, methods: Vec::new(), statics: Vec::new() };
            self.types.world.resources.push(resource);
        }
        for function in definition.functions.values() {
            let owner = self.types.resources.iter().position(|id| Some(*id) == function.kind.resource());
            if owner.is_none() && !is_module {
                continue;
            }
            self.import_channels(&module, function)?;
            let import = self.import(id, function)?;
            let resource = owner.map(|index| &mut self.types.world.resources[index]);
            match (resource, &function.kind) {
                (None, _) => interface.functions.push(import),
                (Some(resource), FunctionKind::Constructor(_)) => resource.constructor = Some(import),
                (Some(resource), FunctionKind::Method(_) | FunctionKind::AsyncMethod(_)) => {
                    resource.methods.push(import);
                }
                (Some(resource), _) => resource.statics.push(import),
            }
        }
        if is_module {
            self.types.world.interfaces.push(interface);
        }
        Ok(())
    }

    fn import(&mut self, interface: InterfaceId, function: &Function) -> Result<Import> {
        let mangling = CALLBACK.for_func(function);
        let core = self.resolve.wasm_signature(self.world, mangling.import_variant(), function);
        let import = WasmImport::Func { interface: Some(&WorldKey::Interface(interface)), func: function };
        let (module, name) = self.resolve.wasm_import_name(mangling, import);
        Ok(Import {
            name: self.types.name(&function.item_name().to_lower_camel_case()),
            signature: self.signature(function, &core, !core.retptr)?,
            is_async: mangling.is_async(),
            function: self.glue.import(&module, &name, &core.params, &core.results),
        })
    }

    /// Binds the types of streams and futures that occur first in this function.
    fn import_channels(&mut self, module: &str, function: &Function) -> Result<()> {
        for (position, id) in function.find_futures_and_streams(self.resolve).into_iter().enumerate() {
            if self.types.channel(id).is_some() {
                continue;
            }
            let spelling = self.types.spell(Some(Type::Id(id)));
            let (kind, payload, copy_parameters) = match self.resolve.types[id].kind {
                TypeDefKind::Future(Some(payload)) => ("future", Some(self.types.describe(payload)?), 2),
                TypeDefKind::Stream(Some(Type::U8)) => ("stream", None, 3),
                _ => bail!("the engine does not support the type {spelling}"),
            };
            let mut import = |prefix: &str, operation: &str, parameters: usize, results: &[WasmType]| {
                let name = format!("{prefix}[{kind}-{operation}-{position}]{}", function.name);
                self.glue.import(module, &name, &vec![I32; parameters], results)
            };
            let new = import("", "new", 0, &[I64]);
            let [reader, writer] =
                [("read", "readable"), ("write", "writable")].map(|(verb, end)| ChannelEnd {
                    copy: import("[async-lower]", verb, copy_parameters, &[I32]),
                    cancel: import("", &format!("cancel-{verb}"), 1, &[I32]),
                    drop: import("", &format!("drop-{end}"), 1, &[]),
                });
            self.types.world.channels.push(Channel { spelling, payload, new, reader, writer });
        }
        Ok(())
    }

    fn export(&mut self, interface: Option<&WorldKey>, function: &Function) -> Result<()> {
        let mangling = CALLBACK.for_func(function);
        let core = self.resolve.wasm_signature(self.world, mangling.export_variant(), function);
        let name_of = |kind| {
            self.resolve.wasm_export_name(mangling, WasmExport::Func { interface, func: function, kind })
        };
        let index = self.types.world.exports.len();
        self.glue.export(name_of(WasmExportKind::Normal), index, &core.params, &core.results);
        let (task_return, is_result_flat) = if mangling.is_async() {
            self.glue.export_callback(name_of(WasmExportKind::Callback));
            let (module, name, core) =
                function.task_return_import(self.resolve, self.world, interface, Mangling::Legacy);
            (Some(self.glue.import(&module, &name, &core.params, &[])), !core.indirect_params)
        } else {
            self.glue.export_post_return(name_of(WasmExportKind::PostReturn), &core.results);
            (None, !core.retptr)
        };
        let interface = match interface {
            Some(WorldKey::Interface(id)) => self.resolve.interfaces[*id].name.as_ref(),
            Some(WorldKey::Name(name)) => Some(name),
            None => None,
        };
        let export = Export {
            interface: interface.map(|name| self.types.name(&name.to_lower_camel_case())),
            name: self.types.name(&function.name.to_lower_camel_case()),
            signature: self.signature(function, &core, is_result_flat)?,
            task_return,
        };
        self.types.world.exports.push(export);
        Ok(())
    }

    fn signature(
        &mut self,
        function: &Function,
        core: &WasmSignature,
        is_result_flat: bool,
    ) -> Result<Signature> {
        Ok(Signature {
            parameters: self.types.tuple(&Vec::from_iter(function.params.iter().map(|one| one.ty)))?,
            are_parameters_flat: !core.indirect_params,
            result: function.result.map(|ty| self.types.describe(ty)).transpose()?,
            is_result_flat,
        })
    }

    fn waiting(&mut self) -> Waiting {
        let mut import = |module: &str, name: &str, parameters: usize, results: usize| -> CoreFunction {
            self.glue.import(module, name, &vec![I32; parameters], &vec![I32; results])
        };
        Waiting {
            set_new: import("$root", "[waitable-set-new]", 0, 1),
            join: import("$root", "[waitable-join]", 2, 0),
            subtask_cancel: import("$root", "[subtask-cancel]", 1, 1),
            subtask_drop: import("$root", "[subtask-drop]", 1, 0),
            context_get: import("$root", "[context-get-0]", 0, 1),
            context_set: import("$root", "[context-set-0]", 1, 0),
        }
    }
}
