//! A method that is marked `#[call]`, `#[query]` or `#[internal]`.

use syn::ext::IdentExt;
use syn::meta::ParseNestedMeta;
use syn::parse::Parse;
use syn::{Attribute, Error, Ident, LitStr, Meta, Result, Signature, Token, Visibility, parenthesized};

use crate::function::Function;
use crate::options::parse_flag;

/// The attribute of a method.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Call,
    Query,
    Internal,
}

/// A method that requests can reach.
pub(crate) struct Method {
    /// The name in requests.
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) interrupts: bool,
    /// The events that a query's subscribers receive.
    pub(crate) events: Vec<Ident>,
    /// Set by `events(*)`.
    pub(crate) has_all_events: bool,
    pub(crate) visibility: Visibility,
    pub(crate) function: Function,
}

impl Method {
    /// Parses a function, and removes its marker from `attributes`. Returns `None` if it has no marker.
    pub(crate) fn parse(
        attributes: &mut Vec<Attribute>,
        visibility: &Visibility,
        signature: &Signature,
    ) -> Result<Option<Method>> {
        let mut markers = attributes.iter().filter_map(|attribute| Some((kind_of(attribute)?, attribute)));
        let Some((kind, marker)) = markers.next() else { return Ok(None) };
        if let Some((_, second)) = markers.next() {
            return Err(Error::new_spanned(
                second,
                "use only one of `#[call]`, `#[query]` and `#[internal]`",
            ));
        }
        let mut method = Method {
            name: signature.ident.unraw().to_string(),
            kind,
            interrupts: false,
            events: Vec::new(),
            has_all_events: false,
            visibility: visibility.clone(),
            function: Function::parse(attributes, signature)?,
        };
        if !matches!(marker.meta, Meta::Path(_)) {
            marker.parse_nested_meta(|option| method.parse_option(&option))?;
        }
        if kind == Kind::Query {
            method.function.ensure_read_only("a query")?;
        }
        attributes.retain(|attribute| kind_of(attribute).is_none());
        Ok(Some(method))
    }

    fn parse_option(&mut self, option: &ParseNestedMeta<'_>) -> Result<()> {
        match (option.path.get_ident().map(Ident::to_string).as_deref(), self.kind) {
            (Some("name"), _) => self.name = parse_name(&option.value()?.parse()?)?,
            (Some("interrupts"), Kind::Call) => self.interrupts = parse_flag(option)?,
            (Some("events"), Kind::Query) if option.input.peek(syn::token::Paren) => {
                let list;
                parenthesized!(list in option.input);
                self.has_all_events = list.parse::<Option<Token![*]>>()?.is_some();
                self.events.extend(list.parse_terminated(Ident::parse, Token![,])?);
            }
            (_, Kind::Call) => return Err(option.error("`#[call]` takes `interrupts` and `name = \"...\"`")),
            (_, Kind::Query) => {
                return Err(option.error("`#[query]` takes `events(said, left)` and `name = \"...\"`"));
            }
            (_, Kind::Internal) => return Err(option.error("`#[internal]` takes only `name = \"...\"`")),
        }
        Ok(())
    }
}

fn kind_of(attribute: &Attribute) -> Option<Kind> {
    let kinds = [("call", Kind::Call), ("query", Kind::Query), ("internal", Kind::Internal)];
    kinds.into_iter().find(|(name, _)| attribute.path().is_ident(name)).map(|(_, kind)| kind)
}

fn parse_name(literal: &LitStr) -> Result<String> {
    let name = literal.value();
    if name.starts_with('$') {
        return Err(Error::new_spanned(literal, "names that start with `$` are reserved for the SDK"));
    }
    if name.is_empty() || name.chars().any(|c| c.is_control() || c == '"' || c == '\\') {
        let message = "a method name cannot be empty, or contain quotes, backslashes or control characters";
        return Err(Error::new_spanned(literal, message));
    }
    Ok(name)
}
