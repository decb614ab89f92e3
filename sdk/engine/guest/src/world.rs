//! The world that the engine is bound to.

use std::cell::Cell;
use std::ops::Deref;

use rquickjs_sys::JSAtom;
use shardloom_engine_abi::World;

use crate::value::atom;

pub(crate) struct BoundWorld {
    description: World,
    /// The atom of each of the description's names.
    pub(crate) atoms: Vec<JSAtom>,
    pub(crate) tag: JSAtom,
    pub(crate) val: JSAtom,
    pub(crate) payload: JSAtom,
    pub(crate) cancel: JSAtom,
    pub(crate) length: JSAtom,
}

impl Deref for BoundWorld {
    type Target = World;

    fn deref(&self) -> &World {
        &self.description
    }
}

thread_local! {
    static WORLD: Cell<Option<&'static BoundWorld>> = const { Cell::new(None) };
}

pub(crate) fn bind(description: World) {
    let atoms = description.names.iter().map(|name| atom(name)).collect();
    let [tag, val, payload, cancel, length] = ["tag", "val", "payload", "cancel", "length"].map(atom);
    let world = Box::new(BoundWorld { description, atoms, tag, val, payload, cancel, length });
    WORLD.set(Some(Box::leak(world)));
}

pub(crate) fn world() -> &'static BoundWorld {
    WORLD.get().expect("the build has bound a world")
}
