//! The replaced functions of the C library.
//!
//! Each hook has the safety contract of the function that it replaces, and relies on it for its pointers.
//! Inside a hook, the C library's functions are the real ones.

/// Defines functions that run their body on a simulated thread, and the real function on any other. A body
/// returns an `io::Result`, whose error becomes -1 and `errno`.
macro_rules! hooks {
    ($(fn $name:ident($turn:ident $(, $argument:ident: $type:ty)* $(,)?) -> $output:ty $body:block)*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $output {
            type Function = unsafe extern "C" fn($($type),*) -> $output;
            static REAL: $crate::hooks::real::RealFunction =
                $crate::hooks::real::RealFunction::new(concat!(stringify!($name), "\0"));
            unsafe {
                let Some($turn) = $crate::scheduler::Turn::enter() else {
                    return std::mem::transmute::<*mut libc::c_void, Function>(REAL.address())($($argument),*);
                };
                let body = || -> std::io::Result<$output> { $body };
                body().unwrap_or_else(|error| {
                    *libc::__errno_location() = error.raw_os_error().unwrap_or(libc::EIO);
                    -1
                })
            }
        }
    )*};
}

mod clocks;
mod datagrams;
mod descriptors;
mod disk;
mod machine;
mod paths;
mod polling;
mod processes;
mod real;
mod statistics;
mod streams;
mod threads;

pub use descriptors::log;
pub(crate) use machine::assign_machine;
pub(crate) use processes::SLOT_VARIABLE;
pub use processes::{COMPILE_ARGUMENT, LIBRARY_PATH, send_signal};
