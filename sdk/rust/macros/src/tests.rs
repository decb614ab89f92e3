//! Tests of the declared settings and of the errors for misuse. The SDK's tests run the generated code.

use proc_macro2::TokenStream;
use quote::quote;

use crate::class::Class;
use crate::{remote, settings};

#[track_caller]
fn check_error(options: TokenStream, item: TokenStream, expected: &str) {
    let error = Class::parse(options, item).err().expect("the class is rejected").to_string();
    assert!(error.contains(expected), "{error:?} does not contain {expected:?}");
}

#[track_caller]
fn check_method_error(method: TokenStream, expected: &str) {
    check_error(quote!(), quote!(impl Room { #[call] fn other() {} #method }), expected);
}

#[test]
fn plain_class_declares_only_its_scope() {
    let class = Class::parse(quote!(), quote!(impl Room { #[call] fn say() {} })).unwrap();
    assert_eq!(settings::json(&class), r#"{"state_scope":"object"}"#);
}

#[test]
fn settings_list_methods_and_options() {
    let options = quote!(resident, timeout = "15m", limits(deadline_ms = 2_000, changes = 5));
    let block = quote!(impl Room {
        #[query] fn r#type() {}
        #[query(name = "lastLine")] fn last_line() {}
        #[internal] fn remind() {}
        #[call(interrupts)] fn stop() {}
        #[call(interrupts = false)] fn say() {}
    });
    let expected = concat!(
        r#"{"state_scope":"object","read_only":["type","lastLine"],"host_only":["remind"],"#,
        r#""interrupting":["stop"],"resident":true,"timeout_ms":900000,"#,
        r#""limits":{"deadline_ms":2000,"changes":5}}"#
    );
    assert_eq!(settings::json(&Class::parse(options, block).unwrap()), expected);
}

#[test]
fn rejects_wrong_items() {
    check_error(
        quote!(),
        quote!(
            struct Room;
        ),
        "on the `impl` block",
    );
    check_error(quote!(), quote!(impl Default for Room {}), "on the `impl` block");
    check_error(
        quote!(),
        quote!(
            impl<T> Room<T> {}
        ),
        "not generic",
    );
    check_error(quote!(), quote!(impl Room { fn say() {} }), "has no methods");
}

#[test]
fn rejects_wrong_options() {
    for (options, expected) in [
        (quote!(residant), "unknown option"),
        (quote!(timeout = 15), "with a unit"),
        (quote!(timeout = "15"), "with a unit"),
        (quote!(events(said)), "with their types"),
        (quote!(events = ["said"]), "with their types"),
    ] {
        check_error(options, quote!(impl Room { #[call] fn say() {} }), expected);
    }
}

#[test]
fn rejects_wrong_attributes() {
    check_method_error(
        quote!(
            pub fn say(&self) {}
        ),
        "no request can reach `say`",
    );
    check_method_error(
        quote!(
            #[call]
            #[query]
            fn say() {}
        ),
        "only one of",
    );
    check_method_error(
        quote!(
            #[query(interrupts)]
            fn say() {}
        ),
        "`#[query]` takes",
    );
    check_method_error(
        quote!(
            #[call(events(said))]
            fn say() {}
        ),
        "`#[call]` takes",
    );
    check_method_error(
        quote!(
            #[query(events(said))]
            fn say() {}
        ),
        "events(said: Type)",
    );
    check_method_error(
        quote!(
            #[call(name = "$say")]
            fn say() {}
        ),
        "reserved for the SDK",
    );
    check_method_error(
        quote!(
            #[call(name = "")]
            fn say() {}
        ),
        "cannot be empty",
    );
    check_method_error(
        quote!(
            #[call(name = "other")]
            fn say() {}
        ),
        "already named `other`",
    );
}

#[test]
fn rejects_wrong_signatures() {
    check_method_error(
        quote!(
            #[call]
            fn say(text: Option<&str>) {}
        ),
        "use an owned type",
    );
    check_method_error(
        quote!(
            #[query]
            async fn say() {}
        ),
        "cannot be `async`",
    );
    check_method_error(
        quote!(
            #[query]
            fn say(&mut self) {}
        ),
        "a query cannot write: take `&self`",
    );
    check_method_error(
        quote!(
            #[query]
            fn say(cx: &mut Context<Self>) {}
        ),
        "take `&Context<Self>`",
    );
    check_method_error(
        quote!(
            #[call]
            fn say(self) {}
        ),
        "take `&self` or `&mut self`",
    );
    check_method_error(
        quote!(
            #[call]
            fn say<T>(text: T) {}
        ),
        "cannot be generic",
    );
    check_method_error(
        quote!(
            #[call]
            fn say(text: impl Into<String>) {}
        ),
        "name its type",
    );
    check_method_error(
        quote!(
            #[call]
            fn say(cx: Context<Self>) {}
        ),
        "by reference",
    );
    check_method_error(
        quote!(
            #[call]
            fn say(text: u8, cx: &Context<Self>) {}
        ),
        "first parameter",
    );
}

#[test]
fn rejects_wrong_hooks() {
    check_method_error(
        quote!(
            #[call]
            fn authorize() {}
        ),
        "reserved for a hook",
    );
    check_method_error(
        quote!(
            fn authorise() {}
        ),
        "the hook is named `authorize`",
    );
    check_method_error(
        quote!(
            fn onConnect() {}
        ),
        "the hook is named `on_connect`",
    );
    check_method_error(
        quote!(
            fn on_message(text: String) {}
        ),
        "expected a signature like `fn on_message",
    );
    check_method_error(
        quote!(
            fn new(&self) {}
        ),
        "expected a signature like `fn new",
    );
    check_method_error(
        quote!(
            fn authorize(cx: &mut Context<Self>) {}
        ),
        "`authorize` cannot write",
    );
}

#[test]
fn rejects_wrong_remotes() {
    for (item, expected) in [
        (quote!(impl Mail {}), "on a trait"),
        (
            quote!(
                trait Mail {
                    fn deliver();
                }
            ),
            "marked `#[call]`",
        ),
        (
            quote!(
                trait Mail {
                    #[call]
                    fn deliver() {}
                }
            ),
            "without a body",
        ),
    ] {
        let error = remote::expand(quote!(), item).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
