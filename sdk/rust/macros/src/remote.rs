//! `#[remote]`: stubs for a class that another workload implements.

use proc_macro2::{Span, TokenStream};
use quote::quote;
use syn::{Error, Item, ItemTrait, Result, TraitItem, parse_quote};

use crate::method::Method;
use crate::stubs::Stubs;

/// Replaces a trait with a type of the same name that implements `Interface`.
pub(crate) fn expand(options: TokenStream, item: TokenStream) -> Result<TokenStream> {
    if !options.is_empty() {
        return Err(Error::new_spanned(options, "`#[remote]` takes no options"));
    }
    let Item::Trait(ItemTrait { attrs, vis, ident, items, .. }) = syn::parse2(item)? else {
        let message = "put `#[remote]` on a trait that lists the methods: `trait Mail { ... }`";
        return Err(Error::new(Span::call_site(), message));
    };
    let mut methods = Vec::new();
    for mut item in items {
        let method = match &mut item {
            TraitItem::Fn(function) if function.default.is_none() => {
                Method::parse(&mut function.attrs, &vis, &function.sig)?
            }
            _ => None,
        };
        let message = "expected a method without a body, marked `#[call]`, `#[query]` or `#[internal]`";
        methods.push(method.ok_or_else(|| Error::new_spanned(&item, message))?);
    }
    let interface = Stubs { ident: &ident, ty: &parse_quote!(#ident), methods: &methods }.interface();
    Ok(quote! {
        #(#attrs)*
        #vis enum #ident {}

        const _: () = { #interface };
    })
}
