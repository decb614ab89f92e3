//! Generates stubs: structs that have a class's methods or events, and encode each use as a request.
//!
//! Their serde bounds are written with `for<'__a>`, which defers the check until a stub method is used. A
//! class that never sends a type therefore does not need to implement `Serialize` for it.

use proc_macro2::{Group, Ident, TokenStream, TokenTree};
use quote::{ToTokens, format_ident, quote};
use syn::Type;

use crate::function::owned;
use crate::method::{Kind, Method};
use crate::options::Event;

/// The stub generator for one class.
pub(crate) struct Stubs<'a> {
    pub(crate) ident: &'a Ident,
    pub(crate) ty: &'a Type,
    pub(crate) methods: &'a [Method],
}

impl Stubs<'_> {
    /// Implements `Interface`, which has the stubs for timers, messages and queries.
    pub(crate) fn interface(&self) -> TokenStream {
        let (ty, calls, queries) = (self.ty, self.name("Call"), self.name("Query"));
        let (sdk, result) = (quote!(::shardloom_guest), quote!(::core::result::Result));
        let call_methods = self.methods.iter().filter(|method| method.kind != Kind::Query).map(|method| {
            let (signature, bounds, body) = self.parts(method, &quote!(self));
            let name = &method.name;
            quote!(#signature -> #result<(), #sdk::StateError> where #bounds { (self.0)(#name, &#body?) })
        });
        let query_methods = self.methods.iter().filter(|method| method.kind == Kind::Query).map(|method| {
            let (signature, bounds, body) = self.parts(method, &quote!(self));
            let (name, output) = (&method.name, self.owned_type(&method.function.output));
            quote! {
                #signature -> #result<#output, #sdk::AskError>
                where #bounds for<'__a> #output: #sdk::class::DeserializeOwned {
                    #sdk::class::run_query(self.0, #name, #body)
                }
            }
        });
        quote! {
            #[must_use = "call one of the class's methods"]
            pub struct #calls<__F>(__F);

            #[allow(dead_code, private_interfaces, private_bounds, clippy::all, clippy::pedantic)]
            impl<__F: #sdk::class::CallSink> #calls<__F> { #(#call_methods)* }

            #[must_use = "call one of the class's queries"]
            pub struct #queries<__F>(__F);

            #[allow(dead_code, private_interfaces, private_bounds, clippy::all, clippy::pedantic)]
            impl<__F: #sdk::class::QuerySink> #queries<__F> { #(#query_methods)* }

            impl #sdk::class::Interface for #ty {
                type Calls<__F> = #calls<__F>;
                type Queries<__F> = #queries<__F>;

                fn __calls<__F>(sink: __F) -> #calls<__F> { #calls(sink) }
                fn __queries<__F>(sink: __F) -> #queries<__F> { #queries(sink) }
            }
        }
    }

    /// Implements `Publisher`, which has the stub for events.
    pub(crate) fn events(&self, events: &[Event]) -> TokenStream {
        let (ty, stub, sdk) = (self.ty, self.name("Event"), quote!(::shardloom_guest));
        let methods = events.iter().map(|event| {
            let (ident, name) = (&event.ident, event.name());
            let data = match &event.data {
                Type::Path(path) if path.path.is_ident("String") => quote!(str),
                Type::Reference(reference) => self.resolve(reference.elem.to_token_stream()),
                data => self.resolve(data.to_token_stream()),
            };
            quote! {
                pub fn #ident(self, data: &#data) -> ::core::result::Result<(), #sdk::StateError> {
                    (self.0)(#name, &#sdk::class::encode_json(data)?)
                }
            }
        });
        quote! {
            #[must_use = "call one of the class's events"]
            pub struct #stub<__F>(__F);

            #[allow(dead_code, private_interfaces, private_bounds, clippy::all, clippy::pedantic)]
            impl<__F: #sdk::class::CallSink> #stub<__F> { #(#methods)* }

            impl #sdk::class::Publisher for #ty {
                type Events<__F> = #stub<__F>;

                fn __events<__F>(sink: __F) -> #stub<__F> { #stub(sink) }
            }
        }
    }

    /// Implements `Testable`, which has the stubs that tests use.
    pub(crate) fn testing(&self, events: &[Event]) -> TokenStream {
        let (ty, object, log) = (self.ty, self.name("Test"), self.name("EventLog"));
        let sdk = quote!(::shardloom_guest);
        let methods = self.methods.iter().filter(|method| method.kind != Kind::Internal).map(|method| {
            let (signature, bounds, body) = self.parts(method, &quote!(&self));
            let (name, output) = (&method.name, self.owned_type(&method.function.output));
            quote! {
                #signature -> ::core::result::Result<#output, #sdk::Failure>
                where #bounds for<'__a> #output: #sdk::class::DeserializeOwned {
                    self.0.invoke(#name, &#body?)
                }
            }
        });
        let events = events.iter().map(|event| {
            let (ident, name, data) = (&event.ident, event.name(), self.owned_type(&event.data));
            quote! {
                pub fn #ident(&self) -> ::std::vec::Vec<#data>
                where for<'__a> #data: #sdk::class::DeserializeOwned {
                    self.0.take_events(#name)
                }
            }
        });
        quote! {
            #[cfg(not(target_arch = "wasm32"))]
            #[allow(dead_code, private_interfaces, private_bounds, clippy::all, clippy::pedantic)]
            const _: () = {
                pub struct #object(#sdk::testing::ObjectHandle);
                impl #object { #(#methods)* }

                pub struct #log(#sdk::testing::ObjectHandle);
                impl #log { #(#events)* }

                impl #sdk::testing::Testable for #ty {
                    type Object = #object;
                    type EventLog = #log;

                    fn __object(handle: #sdk::testing::ObjectHandle) -> #object { #object(handle) }
                    fn __event_log(handle: #sdk::testing::ObjectHandle) -> #log { #log(handle) }
                }
            };
        }
    }

    fn name(&self, role: &str) -> Ident {
        format_ident!("{}{role}Stub", self.ident, span = proc_macro2::Span::call_site())
    }

    /// Returns a stub method's signature up to its return type, the bounds of its arguments, and the
    /// expression that encodes them.
    fn parts(&self, method: &Method, receiver: &TokenStream) -> (TokenStream, TokenStream, TokenStream) {
        let Method { visibility, function, .. } = method;
        let (ident, conditions) = (&function.ident, &function.conditions);
        let names: Vec<_> = function.parameters.iter().map(|parameter| &parameter.ident).collect();
        let types = function.parameters.iter().map(|parameter| match &parameter.ty {
            Type::Reference(reference) => (quote!(&), self.resolve(reference.elem.to_token_stream())),
            ty => (quote!(), self.resolve(ty.to_token_stream())),
        });
        let (borrows, types): (Vec<_>, Vec<_>) = types.unzip();
        // An empty tuple would be `null`, and an empty array is `[]`.
        let arguments = if names.is_empty() { quote!([(); 0]) } else { quote!((#(#names,)*)) };
        (
            quote!(#(#conditions)* #visibility fn #ident(#receiver, #(#names: #borrows #types),*)),
            quote!(#(for<'__a> #types: ::shardloom_guest::class::Serialize,)*),
            quote!(::shardloom_guest::class::encode_json(&#arguments)),
        )
    }

    /// Returns the type into which a result or an event is decoded.
    fn owned_type(&self, ty: &Type) -> TokenStream {
        match ty {
            Type::Reference(reference) => self.resolve(owned(&reference.elem).to_token_stream()),
            Type::ImplTrait(_) => quote!(::shardloom_guest::class::Value),
            ty => self.resolve(ty.to_token_stream()),
        }
    }

    /// Rewrites a type for use in a stub: `Self` becomes the class, and elided lifetimes become `'static`.
    fn resolve(&self, ty: TokenStream) -> TokenStream {
        let is_punct =
            |token: Option<&TokenTree>, c| matches!(token, Some(TokenTree::Punct(p)) if p.as_char() == c);
        let tokens: Vec<TokenTree> = ty.into_iter().collect();
        let resolved = tokens.iter().enumerate().map(|(index, token)| match token {
            TokenTree::Ident(ident) if ident == "Self" => self.ty.to_token_stream(),
            TokenTree::Ident(ident) if ident == "_" && is_punct(tokens[..index].last(), '\'') => {
                quote!(static)
            }
            TokenTree::Group(group) => {
                Group::new(group.delimiter(), self.resolve(group.stream())).to_token_stream()
            }
            _ if is_punct(Some(token), '&') && !is_punct(tokens.get(index + 1), '\'') => quote!(&'static),
            _ => token.to_token_stream(),
        });
        // A lifetime's quote and name must stay adjacent, so the streams are joined token by token.
        resolved.flatten().collect()
    }
}
