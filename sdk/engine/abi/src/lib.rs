//! The description of a WIT world that the linker gives to the engine.
//!
//! The engine's code is the same in all components. It reaches the host through a generated glue module,
//! which calls a core function by its index. Flat arguments and results pass through an array of slots.

use serde::{Deserialize, Serialize};

/// An index into [`World::types`].
pub type TypeIndex = usize;
/// An index into [`World::names`].
pub type Name = usize;
/// The index of a core function in the glue.
pub type CoreFunction = u32;

/// The most flat parameters that the canonical ABI allows, and a return pointer.
pub const SLOT_COUNT: usize = 17;

/// The clocks of the glue's `now`, which returns nanoseconds.
pub const WALL_CLOCK: u32 = 0;
pub const MONOTONIC_CLOCK: u32 = 1;

#[derive(Default, Serialize, Deserialize)]
pub struct World {
    /// Property names and tags, as JavaScript spells them.
    pub names: Vec<String>,
    pub types: Vec<Type>,
    pub resources: Vec<Resource>,
    pub channels: Vec<Channel>,
    pub interfaces: Vec<Interface>,
    pub exports: Vec<Export>,
    /// Present if an export is asynchronous.
    pub waiting: Option<Waiting>,
}

/// A type with its layout in memory.
#[derive(Serialize, Deserialize)]
pub struct Type {
    pub size: usize,
    /// The number of slots that a value takes when it is flat.
    pub slots: usize,
    pub shape: Shape,
}

#[derive(Serialize, Deserialize)]
pub enum Shape {
    Bool,
    Integer { is_signed: bool },
    Float,
    String,
    Bytes,
    List(TypeIndex),
    Record(Vec<Name>, Vec<Field>),
    Tuple(Vec<Field>),
    Variant(Variant),
    Own(Endpoint),
    Borrow(Endpoint),
}

#[derive(Serialize, Deserialize)]
pub struct Field {
    pub offset: usize,
    pub ty: TypeIndex,
}

#[derive(Serialize, Deserialize)]
pub struct Variant {
    pub style: Style,
    pub tag_size: usize,
    pub payload_offset: usize,
    pub cases: Vec<(Name, Option<TypeIndex>)>,
}

/// The representation of a variant in JavaScript.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Style {
    /// `{ tag, val }`.
    Tagged,
    /// Like `Tagged`, except that a function returns its `ok` and throws its `err`.
    Result,
    /// The name of the case.
    Enum,
    /// The value, or null.
    Nullable,
}

/// The target of a handle. The numbers index [`World::resources`] and [`World::channels`].
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Endpoint {
    Resource(usize),
    Reader(usize),
    Writer(usize),
}

#[derive(Serialize, Deserialize)]
pub struct Resource {
    pub name: Name,
    pub drop: CoreFunction,
    pub constructor: Option<Import>,
    pub methods: Vec<Import>,
    pub statics: Vec<Import>,
}

/// The type of a future, or of a stream of bytes.
#[derive(Serialize, Deserialize)]
pub struct Channel {
    /// As in WIT, such as `stream<u8>`.
    pub spelling: String,
    /// The value of a future. `None` for a stream.
    pub payload: Option<TypeIndex>,
    pub new: CoreFunction,
    pub reader: ChannelEnd,
    pub writer: ChannelEnd,
}

#[derive(Serialize, Deserialize)]
pub struct ChannelEnd {
    pub copy: CoreFunction,
    pub cancel: CoreFunction,
    pub drop: CoreFunction,
}

/// An imported interface, which JavaScript sees as a module.
#[derive(Serialize, Deserialize)]
pub struct Interface {
    pub id: String,
    pub functions: Vec<Import>,
    pub resources: Vec<usize>,
}

#[derive(Serialize, Deserialize)]
pub struct Signature {
    /// A tuple.
    pub parameters: TypeIndex,
    pub are_parameters_flat: bool,
    pub result: Option<TypeIndex>,
    pub is_result_flat: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Import {
    pub name: Name,
    pub signature: Signature,
    pub is_async: bool,
    pub function: CoreFunction,
}

#[derive(Serialize, Deserialize)]
pub struct Export {
    /// The module's export that has the function as a method. `None` if the module exports the function.
    pub interface: Option<Name>,
    pub name: Name,
    pub signature: Signature,
    /// Present if the function is asynchronous.
    pub task_return: Option<CoreFunction>,
}

/// The canonical built-ins that asynchronous functions need.
#[derive(Serialize, Deserialize)]
pub struct Waiting {
    pub set_new: CoreFunction,
    pub join: CoreFunction,
    pub subtask_cancel: CoreFunction,
    pub subtask_drop: CoreFunction,
    pub context_get: CoreFunction,
    pub context_set: CoreFunction,
}
