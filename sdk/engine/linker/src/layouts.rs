//! Describes WIT types for the engine.

use anyhow::{Context, Result, bail};
use heck::ToLowerCamelCase;
use shardloom_engine_abi::{self as abi, Endpoint, Field, Name, Shape, Style, TypeIndex, Variant, World};
use wit_parser::{Handle, Int, Resolve, SizeAlign, Type, TypeDefKind, TypeId, WorldId};

pub(crate) struct Types<'a> {
    resolve: &'a Resolve,
    sizes: SizeAlign,
    described: Vec<(Type, TypeIndex)>,
    /// In the order of [`World::resources`].
    pub(crate) resources: Vec<TypeId>,
    pub(crate) world: World,
}

impl<'a> Types<'a> {
    pub(crate) fn new(resolve: &'a Resolve, world: WorldId) -> Result<Types<'a>> {
        let mut sizes = SizeAlign::default();
        sizes.fill(resolve, world)?;
        Ok(Types { resolve, sizes, described: Vec::new(), resources: Vec::new(), world: World::default() })
    }

    pub(crate) fn name(&mut self, name: &str) -> Name {
        let names = &mut self.world.names;
        names.iter().position(|known| known == name).unwrap_or_else(|| {
            names.push(name.to_owned());
            names.len() - 1
        })
    }

    pub(crate) fn tuple(&mut self, types: &[Type]) -> Result<TypeIndex> {
        let shape = Shape::Tuple(self.fields(types)?);
        Ok(self.add(self.sizes.record(types).size.size_wasm32(), shape))
    }

    pub(crate) fn describe(&mut self, ty: Type) -> Result<TypeIndex> {
        let ty = self.without_aliases(ty);
        if let Some((_, index)) = self.described.iter().find(|(known, _)| *known == ty) {
            return Ok(*index);
        }
        let shape = match ty {
            Type::Bool => Shape::Bool,
            Type::U8 | Type::U16 | Type::U32 | Type::U64 => Shape::Integer { is_signed: false },
            Type::S8 | Type::S16 | Type::S32 | Type::S64 => Shape::Integer { is_signed: true },
            Type::F32 | Type::F64 => Shape::Float,
            Type::String => Shape::String,
            Type::Id(id) => self.compound(id)?,
            Type::Char | Type::ErrorContext => bail!("the engine does not support the type {ty:?}"),
        };
        let index = self.add(self.sizes.size(&ty).size_wasm32(), shape);
        self.described.push((ty, index));
        Ok(index)
    }

    fn add(&mut self, size: usize, shape: Shape) -> TypeIndex {
        let types = &mut self.world.types;
        let slots = match &shape {
            Shape::String | Shape::Bytes | Shape::List(_) => 2,
            Shape::Record(_, fields) | Shape::Tuple(fields) => {
                fields.iter().map(|field| types[field.ty].slots).sum()
            }
            Shape::Variant(variant) => {
                let payloads = variant.cases.iter().filter_map(|(_, payload)| *payload);
                1 + payloads.map(|payload| types[payload].slots).max().unwrap_or(0)
            }
            _ => 1,
        };
        types.push(abi::Type { size, slots, shape });
        types.len() - 1
    }

    fn compound(&mut self, id: TypeId) -> Result<Shape> {
        Ok(match &self.resolve.types[id].kind {
            TypeDefKind::List(item) if self.without_aliases(*item) == Type::U8 => Shape::Bytes,
            TypeDefKind::List(item) => Shape::List(self.describe(*item)?),
            TypeDefKind::Tuple(tuple) => Shape::Tuple(self.fields(&tuple.types)?),
            TypeDefKind::Record(record) => {
                let names = record.fields.iter().map(|field| self.name(&field.name.to_lower_camel_case()));
                let types = Vec::from_iter(record.fields.iter().map(|field| field.ty));
                Shape::Record(names.collect(), self.fields(&types)?)
            }
            TypeDefKind::Variant(variant) => {
                let cases = Vec::from_iter(variant.cases.iter().map(|case| (&*case.name, case.ty)));
                self.variant(Style::Tagged, variant.tag(), &cases)?
            }
            TypeDefKind::Enum(names) => {
                let cases = Vec::from_iter(names.cases.iter().map(|case| (&*case.name, None)));
                self.variant(Style::Enum, names.tag(), &cases)?
            }
            TypeDefKind::Option(inner) => {
                let is_nested = matches!(self.kind_of(*inner), Some(TypeDefKind::Option(_)));
                let style = if is_nested { Style::Tagged } else { Style::Nullable };
                self.variant(style, Int::U8, &[("none", None), ("some", Some(*inner))])?
            }
            TypeDefKind::Result(result) => {
                self.variant(Style::Result, Int::U8, &[("ok", result.ok), ("err", result.err)])?
            }
            TypeDefKind::Handle(Handle::Own(resource)) => Shape::Own(self.resource(*resource)?),
            TypeDefKind::Handle(Handle::Borrow(resource)) => Shape::Borrow(self.resource(*resource)?),
            TypeDefKind::Future(_) | TypeDefKind::Stream(_) => {
                Shape::Own(Endpoint::Reader(self.channel(id).context("a stream or future is not bound")?))
            }
            other => bail!("the engine does not support the type {}", other.as_str()),
        })
    }

    fn fields(&mut self, types: &[Type]) -> Result<Vec<Field>> {
        let offsets = self.sizes.field_offsets(types).into_iter();
        offsets
            .map(|(offset, ty)| Ok(Field { offset: offset.size_wasm32(), ty: self.describe(*ty)? }))
            .collect()
    }

    fn variant(&mut self, style: Style, tag: Int, cases: &[(&str, Option<Type>)]) -> Result<Shape> {
        let payloads = cases.iter().map(|(_, payload)| payload.as_ref());
        let payload_offset = self.sizes.payload_offset(tag, payloads).size_wasm32();
        let tag_size = match tag {
            Int::U8 => 1,
            Int::U16 => 2,
            Int::U32 | Int::U64 => 4,
        };
        let cases = cases
            .iter()
            .map(|(name, payload)| Ok((self.name(name), payload.map(|ty| self.describe(ty)).transpose()?)));
        Ok(Shape::Variant(Variant { style, tag_size, payload_offset, cases: cases.collect::<Result<_>>()? }))
    }

    fn resource(&self, id: TypeId) -> Result<Endpoint> {
        let resource = self.without_aliases(Type::Id(id));
        let index = self.resources.iter().position(|known| Type::Id(*known) == resource);
        Ok(Endpoint::Resource(index.context("the engine supports only imported resources")?))
    }

    /// Returns the index of a stream's or future's type in [`World::channels`].
    pub(crate) fn channel(&self, id: TypeId) -> Option<usize> {
        let spelling = self.spell(Some(Type::Id(id)));
        self.world.channels.iter().position(|channel| channel.spelling == spelling)
    }

    /// Writes a type as in WIT.
    pub(crate) fn spell(&self, ty: Option<Type>) -> String {
        let id = match ty.map(|ty| self.without_aliases(ty)) {
            None => return "_".into(),
            Some(Type::Id(id)) => id,
            Some(primitive) => return format!("{primitive:?}").to_lowercase(),
        };
        let definition = &self.resolve.types[id];
        let parameters = match (&definition.name, &definition.kind) {
            (Some(name), _) => return name.clone(),
            (_, TypeDefKind::Handle(Handle::Own(id))) => return self.spell(Some(Type::Id(*id))),
            (_, TypeDefKind::Future(inner) | TypeDefKind::Stream(inner)) => vec![*inner],
            (_, TypeDefKind::Option(inner) | TypeDefKind::List(inner)) => vec![Some(*inner)],
            (_, TypeDefKind::Result(result)) => vec![result.ok, result.err],
            (_, TypeDefKind::Tuple(tuple)) => tuple.types.iter().copied().map(Some).collect(),
            _ => Vec::new(),
        };
        let parameters = Vec::from_iter(parameters.into_iter().map(|ty| self.spell(ty)));
        format!("{}<{}>", definition.kind.as_str(), parameters.join(", "))
    }

    fn kind_of(&self, ty: Type) -> Option<&'a TypeDefKind> {
        let Type::Id(id) = self.without_aliases(ty) else { return None };
        Some(&self.resolve.types[id].kind)
    }

    fn without_aliases(&self, mut ty: Type) -> Type {
        while let Type::Id(id) = ty
            && let TypeDefKind::Type(target) = self.resolve.types[id].kind
        {
            ty = target;
        }
        ty
    }
}
