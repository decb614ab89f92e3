//! The arguments of `#[durable(...)]`.

use proc_macro2::TokenStream;
use syn::ext::IdentExt;
use syn::meta::ParseNestedMeta;
use syn::parse::{ParseStream, Parser};
use syn::{Error, Ident, LitBool, LitInt, LitStr, Result, Token, Type, parenthesized};

/// The options of a class.
#[derive(Default)]
pub(crate) struct Options {
    pub(crate) is_resident: bool,
    pub(crate) timeout_ms: Option<u128>,
    pub(crate) limits: Vec<(String, u64)>,
    pub(crate) events: Vec<Event>,
}

/// An event that a class can publish.
pub(crate) struct Event {
    pub(crate) ident: Ident,
    pub(crate) data: Type,
}

impl Options {
    pub(crate) fn parse(tokens: TokenStream) -> Result<Options> {
        let mut options = Options::default();
        syn::meta::parser(|option| options.parse_option(&option)).parse2(tokens)?;
        Ok(options)
    }

    fn parse_option(&mut self, option: &ParseNestedMeta<'_>) -> Result<()> {
        match option.path.get_ident().map(Ident::to_string).as_deref() {
            Some("resident") => self.is_resident = parse_flag(option)?,
            Some("timeout") => self.timeout_ms = Some(parse_timeout(option)?),
            Some("limits") => option.parse_nested_meta(|limit| {
                let name = limit.path.require_ident()?.to_string();
                self.limits.push((name, limit.value()?.parse::<LitInt>()?.base10_parse()?));
                Ok(())
            })?,
            Some("events") => {
                let events = parse_events(option.input).map_err(|error| {
                    Error::new(
                        error.span(),
                        "declare events with their types: `events(said: Line, left: String)`",
                    )
                })?;
                self.events.extend(events);
            }
            _ => {
                return Err(option.error(
                    "unknown option: use `resident`, `timeout = \"15m\"`, `limits(deadline_ms = 2000)` or \
                     `events(said: Line)`",
                ));
            }
        }
        Ok(())
    }
}

impl Event {
    /// Returns the event's topic.
    pub(crate) fn name(&self) -> String {
        self.ident.unraw().to_string()
    }
}

/// Parses `flag`, `flag = true` or `flag = false`.
pub(crate) fn parse_flag(option: &ParseNestedMeta<'_>) -> Result<bool> {
    if option.input.peek(Token![=]) { Ok(option.value()?.parse::<LitBool>()?.value) } else { Ok(true) }
}

fn parse_timeout(option: &ParseNestedMeta<'_>) -> Result<u128> {
    let text = option.value().and_then(|value| value.parse::<LitStr>()).ok();
    let timeout = text.and_then(|text| humantime::parse_duration(&text.value()).ok());
    let timeout_ms = timeout.map(|timeout| timeout.as_millis()).filter(|timeout_ms| *timeout_ms > 0);
    timeout_ms
        .ok_or_else(|| option.error("the timeout must be a duration with a unit, such as \"30s\" or \"15m\""))
}

fn parse_events(input: ParseStream<'_>) -> Result<impl Iterator<Item = Event> + use<>> {
    let list;
    parenthesized!(list in input);
    let parse_event = |input: ParseStream<'_>| {
        let (ident, _, data) = (input.parse()?, input.parse::<Token![:]>()?, input.parse()?);
        Ok(Event { ident, data })
    };
    Ok(list.parse_terminated(parse_event, Token![,])?.into_iter())
}
