//! The signature of a method, hook or constructor.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, FnArg, GenericArgument, Ident, Pat, PathArguments, PathSegment, ReceiverKind, Result,
    ReturnType, Signature, Type, parse_quote,
};

/// A function that the SDK calls.
pub(crate) struct Function {
    pub(crate) ident: Ident,
    /// The `#[cfg]` attributes, which also apply to the code that is generated for the function.
    pub(crate) conditions: Vec<Attribute>,
    pub(crate) receiver: Option<Borrow>,
    pub(crate) context: Option<Borrow>,
    /// The parameters after `self` and the context.
    pub(crate) parameters: Vec<Parameter>,
    /// The return type, without its `Result`.
    pub(crate) output: Type,
    is_fallible: bool,
}

/// A parameter that is a reference.
#[derive(Clone, Copy)]
pub(crate) struct Borrow {
    pub(crate) is_mutable: bool,
    pub(crate) span: Span,
}

/// A parameter whose value comes from the request.
pub(crate) struct Parameter {
    /// The parameter's name, or `argumentN` if it is a pattern.
    pub(crate) ident: Ident,
    pub(crate) ty: Type,
}

impl Function {
    pub(crate) fn parse(attributes: &[Attribute], signature: &Signature) -> Result<Function> {
        if let Some(keyword) = signature.asyncness {
            let message =
                "a method cannot be `async`: remove it, since `cx.call.fetch` and `cx.call.sleep` block";
            return Err(Error::new_spanned(keyword, message));
        }
        if !signature.generics.params.is_empty() {
            let message = "a method cannot be generic: its arguments are deserialized, so name their types";
            return Err(Error::new_spanned(&signature.generics, message));
        }
        let (output, is_fallible) = split_result(&signature.output);
        let conditions = attributes.iter().filter(|attribute| attribute.path().is_ident("cfg"));
        let mut function = Function {
            ident: signature.ident.clone(),
            conditions: conditions.cloned().collect(),
            receiver: None,
            context: None,
            parameters: Vec::new(),
            output,
            is_fallible,
        };
        signature.inputs.iter().try_for_each(|input| function.add_input(input))?;
        Ok(function)
    }

    fn add_input(&mut self, input: &FnArg) -> Result<()> {
        let span = input.span();
        let typed = match input {
            FnArg::Typed(typed) => typed,
            FnArg::Receiver(receiver) => {
                let ReceiverKind::Reference(_, _, mutability) = &receiver.kind else {
                    return Err(Error::new_spanned(input, "take `&self` or `&mut self`, or omit `self`"));
                };
                self.receiver = Some(Borrow { is_mutable: mutability.is_some(), span });
                return Ok(());
            }
        };
        let is_first = self.context.is_none() && self.parameters.is_empty();
        match &*typed.ty {
            Type::Reference(reference) if is_context(&reference.elem) && is_first => {
                self.context = Some(Borrow { is_mutable: reference.mutability.is_some(), span });
            }
            Type::Reference(reference) if is_context(&reference.elem) => {
                return Err(Error::new_spanned(
                    input,
                    "the context must be the first parameter after `self`",
                ));
            }
            ty if is_context(ty) => {
                let message = "take the context by reference: `&mut Context<Self>` or `&Context<Self>`";
                return Err(Error::new_spanned(ty, message));
            }
            Type::ImplTrait(ty) => {
                return Err(Error::new_spanned(ty, "an argument is deserialized, so name its type"));
            }
            ty if has_nested_reference(ty) => {
                let message =
                    "only a whole argument can be a reference: use an owned type, such as `Option<String>`";
                return Err(Error::new_spanned(ty, message));
            }
            ty => {
                let ident = match &*typed.pat {
                    Pat::Ident(pattern) => pattern.ident.clone(),
                    _ => format_ident!("argument{}", self.parameters.len() + 1),
                };
                self.parameters.push(Parameter { ident, ty: ty.clone() });
            }
        }
        Ok(())
    }

    /// Fails unless the function borrows `self` and the context immutably. `role` names it in the error.
    pub(crate) fn ensure_read_only(&self, role: &str) -> Result<()> {
        for (borrow, fix) in [(self.receiver, "&self"), (self.context, "&Context<Self>")] {
            if let Some(Borrow { is_mutable: true, span }) = borrow {
                return Err(Error::new(span, format!("{role} cannot write: take `{fix}`")));
            }
        }
        Ok(())
    }

    /// Returns an expression that calls the function and propagates its error. It uses the variables `__slot`
    /// and `__cx`.
    pub(crate) fn call(&self, arguments: &[TokenStream]) -> TokenStream {
        let ident = &self.ident;
        let receiver = self.receiver.map(|_| quote!(::shardloom_guest::class::instance(__slot, __cx)?,));
        let context = self.context.map(|_| quote!(__cx,));
        let call = quote_spanned!(ident.span()=> Self::#ident(#receiver #context #(#arguments),*));
        if self.is_fallible {
            quote_spanned!(ident.span()=> ::shardloom_guest::class::Fallible::into_result(#call)?)
        } else {
            call
        }
    }
}

impl Parameter {
    /// Returns the type to decode, and the expression that passes `variable` of that type as this parameter.
    pub(crate) fn decoding(&self, variable: &Ident) -> (Type, TokenStream) {
        match &self.ty {
            Type::Reference(reference) => (owned(&reference.elem), quote!(&#variable)),
            ty => (ty.clone(), quote!(#variable)),
        }
    }
}

/// Returns the owned counterpart of a referenced type.
pub(crate) fn owned(referent: &Type) -> Type {
    match referent {
        Type::Slice(slice) => {
            let element = &slice.elem;
            parse_quote!(::std::vec::Vec<#element>)
        }
        Type::Path(path) if path.path.is_ident("str") => parse_quote!(::std::string::String),
        other => other.clone(),
    }
}

/// Returns whether a type borrows inside, like `Option<&str>`. JSON escapes make such a borrow impossible.
fn has_nested_reference(ty: &Type) -> bool {
    let owned_part = if let Type::Reference(reference) = ty { &reference.elem } else { ty };
    quote!(#owned_part).to_string().contains('&')
}

/// Returns the last segment of a type's path.
pub(crate) fn last_segment(ty: &Type) -> Option<&PathSegment> {
    match ty {
        Type::Path(path) => path.path.segments.last(),
        Type::Group(group) => last_segment(&group.elem),
        _ => None,
    }
}

/// Returns whether the type is `Context<...>`. A user's own `Context` has no type arguments.
fn is_context(ty: &Type) -> bool {
    last_segment(ty).is_some_and(|segment| segment.ident == "Context" && !segment.arguments.is_none())
}

/// Returns the type of a successful result, and whether the function can fail. Aliases such as `AppResult<T>`
/// count as `Result`.
fn split_result(output: &ReturnType) -> (Type, bool) {
    let ReturnType::Type(_, ty) = output else { return (parse_quote!(()), false) };
    if let Some(segment) = last_segment(ty)
        && segment.ident.to_string().ends_with("Result")
        && let PathArguments::AngleBracketed(generics) = &segment.arguments
        && let Some(GenericArgument::Type(value)) = generics.args.first()
    {
        return (value.clone(), true);
    }
    ((**ty).clone(), false)
}
