//! Generates the implementation of `Class`, and the component's export.

use proc_macro2::{Ident, Literal, Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;

use crate::class::Class;
use crate::function::Function;
use crate::method::{Kind, Method};
use crate::settings;
use crate::stubs::Stubs;

pub(crate) fn expand(class: &Class) -> TokenStream {
    let Class { block, ident, methods, options, .. } = class;
    let ty = &block.self_ty;
    let stubs = Stubs { ident, ty, methods };
    let (interface, events) = (stubs.interface(), stubs.events(&options.events));
    let testing = stubs.testing(&options.events);
    let (implementation, field_check) = (implement_class(class), check_fields(class));
    let settings = Literal::byte_string(settings::json(class).as_bytes());
    quote! {
        #block

        const _: () = {
            #field_check
            #implementation
            #interface
            #events
            #testing
            ::shardloom_guest::export_class!(#ty, #settings);
        };

        // A second class redefines this name, which gives a clearer error than the duplicate export.
        #[cfg(target_arch = "wasm32")]
        #[doc(hidden)]
        #[macro_export]
        macro_rules! a_workload_has_only_one_durable_class { () => {}; }
    }
}

fn implement_class(class: &Class) -> TokenStream {
    let ty = &class.block.self_ty;
    let (settings, has_socket_hooks) = (settings::json(class), class.has_socket_hooks());
    let is_resident = class.options.is_resident;
    let (descriptions, arms) = (class.methods.iter().map(describe), class.methods.iter().map(invoke));
    let create = class.hook("new").map_or_else(|| quote!(Self {}), |new| new.call(&[]));
    let authorize = class.hooks.iter().filter(|hook| hook.ident == "authorize").map(|hook| {
        let (conditions, call) = (&hook.conditions, hook.call(&[quote!(__method)][..hook.parameters.len()]));
        quote!(#(#conditions)* return ::core::result::Result::Ok(#call);)
    });
    let hook_arms = class.hooks.iter().filter_map(run_hook);
    let sdk = quote!(::shardloom_guest);
    let (slot, result) = (quote!(&mut ::core::option::Option<Self>), quote!(::core::result::Result));
    quote! {
        #[allow(unreachable_code, unreachable_patterns, clippy::all, clippy::pedantic)]
        impl #sdk::class::Class for #ty {
            const SETTINGS: &'static str = #settings;
            const METHODS: &'static [#sdk::class::Method] = &[#(#descriptions),*];
            const HAS_SOCKET_HOOKS: bool = #has_socket_hooks;
            const IS_RESIDENT: bool = #is_resident;

            fn __create(__cx: &#sdk::Context<'_, Self>) -> #result<Self, #sdk::Failure> {
                #result::Ok(#create)
            }

            fn __authorize(
                __slot: #slot,
                __cx: &#sdk::Context<'_, Self>,
                __method: &str,
            ) -> #result<bool, #sdk::Failure> {
                #(#authorize)*
                #result::Ok(true)
            }

            fn __invoke(
                __slot: #slot,
                __cx: &mut #sdk::Context<'_, Self>,
                __arguments: &mut #sdk::class::Arguments<'_>,
            ) -> #result<#sdk::Reply, #sdk::Failure> {
                match __cx.call.method() {
                    #(#arms)*
                    _ => ::core::unreachable!("the method is in METHODS"),
                }
            }

            fn __hook(
                __slot: #slot,
                __cx: &mut #sdk::Context<'_, Self>,
                __hook: #sdk::class::Hook,
                __socket: &#sdk::Socket,
            ) -> #result<#sdk::Reply, #sdk::Failure> {
                match __hook {
                    #(#hook_arms)*
                    _ => #result::Ok(#sdk::Reply::empty()),
                }
            }
        }
    }
}

/// Returns the method's entry in `METHODS`.
fn describe(method: &Method) -> TokenStream {
    let Method { name, function: Function { conditions, .. }, .. } = method;
    let kind = match method.kind {
        Kind::Call if method.interrupts => quote!(Interrupt),
        Kind::Call => quote!(Call),
        Kind::Query => quote!(Query),
        Kind::Internal => quote!(Internal),
    };
    let events = method.events.iter().map(|event| event.unraw().to_string()).collect::<Vec<_>>().join(",");
    let events = if method.has_all_events { "*" } else { &events };
    quote! {
        #(#conditions)*
        ::shardloom_guest::class::Method {
            name: #name,
            kind: ::shardloom_guest::class::MethodKind::#kind,
            events: #events,
        }
    }
}

/// Returns the match arm that decodes a method's arguments, calls it and encodes its result.
fn invoke(method: &Method) -> TokenStream {
    let Method { name, function, .. } = method;
    let (mut decoders, mut arguments) = (Vec::new(), Vec::new());
    for (index, parameter) in function.parameters.iter().enumerate() {
        let (variable, name) = (format_ident!("__argument{index}"), parameter.ident.unraw().to_string());
        let (ty, argument) = parameter.decoding(&variable);
        decoders.push(quote!(let #variable = __arguments.decode::<#ty>(#name)?;));
        arguments.push(argument);
    }
    let (conditions, call) = (&function.conditions, function.call(&arguments));
    // With this span, a missing `Serialize` is reported at the return type.
    let output = Ident::new("__output", Span::call_site().located_at(function.output.span()));
    let encode = quote_spanned!(output.span()=> ::shardloom_guest::class::encode_result(&#output));
    quote! {
        #(#conditions)*
        #name => {
            #(#decoders)*
            __arguments.finish()?;
            if ::shardloom_guest::class::is_interrupt_check(__cx.call) {
                return ::core::result::Result::Ok(::shardloom_guest::Reply::empty());
            }
            let #output = #call;
            #encode
        }
    }
}

/// Returns the match arm that runs a socket hook, or `None` for another hook.
fn run_hook(hook: &Function) -> Option<TokenStream> {
    let variant = match &*hook.ident.to_string() {
        "on_connect" => quote!(Connect),
        "on_message" => quote!(Message),
        "on_close" => quote!(Close),
        _ => return None,
    };
    let (mut arguments, mut decoder) = (Vec::new(), None);
    if let Some(socket) = hook.parameters.first() {
        let is_borrowed = matches!(socket.ty, syn::Type::Reference(_));
        arguments.push(if is_borrowed {
            quote!(__socket)
        } else {
            quote!(::core::clone::Clone::clone(__socket))
        });
    }
    if let Some(message) = hook.parameters.get(1) {
        let (ty, argument) = message.decoding(&format_ident!("__message"));
        decoder = Some(quote!(let __message = ::shardloom_guest::class::decode_message::<#ty>(__cx.call)?;));
        arguments.push(argument);
    }
    let (conditions, call) = (&hook.conditions, hook.call(&arguments));
    let output = Ident::new("__output", Span::call_site().located_at(hook.output.span()));
    Some(quote! {
        #(#conditions)*
        ::shardloom_guest::class::Hook::#variant => {
            #decoder
            let #output = #call;
            ::core::result::Result::Ok(::shardloom_guest::class::encode_message(#output))
        }
    })
}

/// Returns an assertion that rejects fields which cannot be initialized, or whose changes would be lost.
fn check_fields(class: &Class) -> Option<TokenStream> {
    let mut functions = class.methods.iter().map(|method| &method.function).chain(&class.hooks);
    let mutation = functions.find_map(|function| function.receiver.filter(|receiver| receiver.is_mutable));
    let (span, message) = match mutation {
        Some(receiver) if !class.options.is_resident => (
            receiver.span,
            "changes to fields are lost after each call: store the data in `cx.state` and take `&self`, or \
             cache it with `#[durable(resident)]`",
        ),
        _ if class.hook("new").is_none() => (
            class.ident.span(),
            "a class with fields needs `fn new(cx: &Context<Self>) -> Result<Self, Failure>`. Fields are not \
             stored: keep durable data in `cx.state`",
        ),
        _ => return None,
    };
    let ty = &class.block.self_ty;
    Some(quote_spanned!(span=> const _: () = ::core::assert!(::core::mem::size_of::<#ty>() == 0, #message);))
}
