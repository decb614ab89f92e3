//! Parses and checks the `impl` block of a class.

use proc_macro2::TokenStream;
use syn::ext::IdentExt;
use syn::{Error, Ident, ImplItem, ImplItemFn, Item, ItemImpl, Result, Visibility};

use crate::function::{Function, last_segment};
use crate::method::Method;
use crate::options::Options;

/// The functions that the SDK calls by name, with the range of their parameter counts and their signatures.
const HOOKS: [(&str, [usize; 2], &str); 5] = [
    ("new", [0, 0], "fn new(cx: &Context<Self>) -> Result<Self, Failure>"),
    ("authorize", [0, 1], "fn authorize(&self, cx: &Context<Self>, method: &str) -> bool"),
    ("on_connect", [0, 1], "fn on_connect(&self, cx: &mut Context<Self>, socket: &Socket)"),
    ("on_message", [2, 2], "fn on_message(&self, cx: &mut Context<Self>, socket: &Socket, text: &str)"),
    ("on_close", [0, 1], "fn on_close(&self, cx: &mut Context<Self>, socket: &Socket)"),
];

/// A checked class.
pub(crate) struct Class {
    pub(crate) ident: Ident,
    /// The `impl` block, without the attributes that mark methods.
    pub(crate) block: ItemImpl,
    pub(crate) options: Options,
    pub(crate) methods: Vec<Method>,
    pub(crate) hooks: Vec<Function>,
}

impl Class {
    pub(crate) fn parse(options: TokenStream, item: TokenStream) -> Result<Class> {
        let options = Options::parse(options)?;
        let mut block = match syn::parse2(item)? {
            Item::Impl(block) if block.trait_.is_none() => block,
            _ => {
                let message =
                    "put `#[durable]` on the `impl` block that has the methods: `impl Counter { ... }`";
                return Err(Error::new(proc_macro2::Span::call_site(), message));
            }
        };
        let segment = last_segment(&block.self_ty).filter(|_| block.generics.params.is_empty());
        let Some(ident) = segment.map(|segment| segment.ident.clone()) else {
            return Err(Error::new_spanned(&block.self_ty, "a class must be a struct that is not generic"));
        };
        let (mut methods, mut hooks) = (Vec::new(), Vec::new());
        for item in &mut block.items {
            let ImplItem::Fn(function) = item else { continue };
            let method = Method::parse(&mut function.attrs, &function.vis, &function.sig)?;
            match (method, parse_hook(function)?) {
                (Some(_), Some(Function { ident, .. })) => {
                    let message =
                        format!("`{ident}` is reserved for a hook: remove the attribute, or rename it");
                    return Err(Error::new_spanned(ident, message));
                }
                (Some(method), None) => methods.push(method),
                (None, Some(hook)) => hooks.push(hook),
                (None, None) => check_helper(function)?,
            }
        }
        let class = Class { ident, block, options, methods, hooks };
        class.check()?;
        Ok(class)
    }

    pub(crate) fn hook(&self, name: &str) -> Option<&Function> {
        self.hooks.iter().find(|hook| hook.ident == name)
    }

    pub(crate) fn has_socket_hooks(&self) -> bool {
        ["on_connect", "on_message", "on_close"].iter().any(|name| self.hook(name).is_some())
    }

    fn check(&self) -> Result<()> {
        if self.methods.is_empty() && !self.has_socket_hooks() {
            let message = "the class has no methods: mark one with `#[call]` or `#[query]`";
            return Err(Error::new_spanned(&self.ident, message));
        }
        for (index, method) in self.methods.iter().enumerate() {
            let is_duplicate = self.methods[..index].iter().any(|earlier| earlier.name == method.name);
            if is_duplicate && method.function.conditions.is_empty() {
                let message = format!("another method is already named `{}`", method.name);
                return Err(Error::new_spanned(&method.function.ident, message));
            }
            for event in &method.events {
                if !self.options.events.iter().any(|declared| event.unraw() == declared.name()) {
                    let message =
                        format!("unknown event: declare it with `#[durable(events({event}: Type))]`");
                    return Err(Error::new_spanned(event, message));
                }
            }
        }
        Ok(())
    }
}

/// Returns `None` if the function is not a hook.
fn parse_hook(function: &ImplItemFn) -> Result<Option<Function>> {
    let ident = &function.sig.ident;
    let Some((name, [min, max], signature)) = HOOKS.into_iter().find(|(name, ..)| ident == name) else {
        return Ok(None);
    };
    let hook = Function::parse(&function.attrs, &function.sig)?;
    if !(min..=max).contains(&hook.parameters.len()) || (name == "new" && hook.receiver.is_some()) {
        return Err(Error::new_spanned(&function.sig, format!("expected a signature like `{signature}`")));
    }
    if !name.starts_with("on_") {
        hook.ensure_read_only(&format!("`{name}`"))?;
    }
    Ok(Some(hook))
}

/// Rejects an unmarked function that was probably meant to be reachable.
fn check_helper(function: &ImplItemFn) -> Result<()> {
    let ident = &function.sig.ident;
    let normalize = |name: &str| name.replace('_', "").to_lowercase().replace("authorise", "authorize");
    if let Some((hook, ..)) = HOOKS.iter().find(|(hook, ..)| normalize(hook) == normalize(&ident.to_string()))
    {
        return Err(Error::new_spanned(ident, format!("the hook is named `{hook}`")));
    }
    if matches!(function.vis, Visibility::Public(_)) {
        let message = format!(
            "no request can reach `{ident}`: mark it with `#[call]`, `#[query]` or `#[internal]`. If it is a \
             helper, remove `pub` or move it to another `impl` block"
        );
        return Err(Error::new_spanned(ident, message));
    }
    Ok(())
}
