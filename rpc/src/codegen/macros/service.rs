//! Macros for the parts of a service that do not depend on its methods.

/// Declares the generated types. If the name of a type is in use, the error of the compiler contains the name of this macro.
#[doc(hidden)]
#[macro_export]
macro_rules! set_prefix_in_iroh_service_to_rename_this_type {
    (
        pub $(($($scope:tt)*))?:
        $(#[$of_client:meta])* $client:ident,
        $(#[$of_server:meta])* $server:ident,
        $(#[$of_marker:meta])* $module:ident::$marker:ident
    ) => {
        $(#[$of_client])*
        #[derive(::core::clone::Clone, ::core::fmt::Debug)]
        pub $(($($scope)*))? struct $client<C = $crate::Channel>($crate::codegen::Client<C>);

        $(#[$of_server])*
        pub $(($($scope)*))? type $server<T> = $crate::codegen::Server<$module::$marker, T>;

        // Traits often have names such as `VmService`. A conflict with an import, unlike one with a declaration, has no follow-up errors.
        pub $(($($scope)*))? use $module::$marker;
        mod $module {
            $(#[$of_marker])*
            #[derive(::core::clone::Clone, ::core::marker::Copy, ::core::fmt::Debug)]
            pub struct $marker;
        }
    };
}

/// Generates the methods of a client that do not depend on the service.
#[doc(hidden)]
#[macro_export]
macro_rules! __client {
    ($vis:vis $client:ident $(, $connect:ident)?) => {
        $crate::__client!($vis $client $(, $connect)?; without_base);

        /// Provides `flush` and `close`.
        // Inherent methods or a trait would conflict with those that programs have added to a client.
        impl<C> ::core::ops::Deref for $client<C> {
            type Target = $crate::codegen::Client<C>;

            fn deref(&self) -> &Self::Target {
                &self.0
            }
        }
    };
    ($vis:vis $client:ident; without_base) => {
        impl<C: $crate::codegen::Dispatch + ::core::clone::Clone> $client<C> {
            /// Creates a client that sends its calls through `channel`.
            $vis fn new(channel: C) -> Self {
                Self($crate::codegen::Client::new(channel))
            }

            /// Returns a client that applies `options` to its calls. A `Duration` sets their deadline. With a `&Context`, the deadline,
            /// cancellation, trace and priority of the current call apply to them.
            #[must_use]
            $vis fn with(
                &self,
                options: impl ::core::convert::Into<$crate::codegen::CallOptions>,
            ) -> Self {
                Self(self.0.with(options))
            }
        }
    };
    ($vis:vis $client:ident, connect; without_base) => {
        $crate::__client!($vis $client; without_base);

        impl $crate::ConnectClient for $client {
            fn from_connected(channel: $crate::Channel) -> Self {
                Self::new(channel)
            }
        }
    };
}

/// Implements the trait of a service for `Arc<T>`, if `T` implements it. There is no implementation for `&T`: it could only be one for
/// `&'static T`, which the compiler would then also select for calls on shorter references.
#[doc(hidden)]
#[macro_export]
macro_rules! __shared {
    // A one-way method declares no output.
    (@output) => { () };
    (@output $output:ty) => { $output };
    ($trait:ident { $(
        $(#[$attribute:meta])*
        fn $name:ident(&$self:ident $(, $argument:ident: $type:ty)* $(,)?) $(-> $output:ty)?;
    )* }) => {
        impl<__T: $trait> $trait for $crate::codegen::Arc<__T> {$(
            $(#[$attribute])*
            fn $name(
                &$self
                $(, $argument: $type)*
            ) -> impl ::core::future::Future<Output = $crate::__shared!(@output $($output)?)>
            + ::core::marker::Send {
                // With method syntax, methods of the prelude such as `into` would take precedence.
                $trait::$name(&**$self $(, $argument)*)
            }
        )*}
    };
}

/// Fails when the program is built, but only if the compiler has found no other error. The function is generic, so that its constant is not
/// evaluated earlier.
#[doc(hidden)]
#[macro_export]
macro_rules! __unparsed {
    ($why:literal) => {
        const _: () = {
            fn fail<T>() {
                const { ::core::panic!($why) }
            }
            #[used]
            static FAIL: fn() = fail::<()>;
        };
    };
}

/// Creates the descriptor of a one-way method, or the `Parts` of another method. A request or a response is either a type in
/// brackets, which is sent in the usual way, or a `Part` in parentheses.
#[doc(hidden)]
#[macro_export]
macro_rules! __method {
    ($path:literal, $request:tt) => {
        $crate::codegen::Parts::oneway($path, $crate::__method!($request))
    };
    ($request:tt $response:tt in $output:ty) => {
        $crate::codegen::Parts::new(
            $crate::__method!($request),
            $crate::codegen::TraitProbe::<$output>::ERROR,
            $crate::codegen::TraitProbe::<$output>::ITEM_ERROR,
            $crate::__method!($response, _, _),
        )
    };
    ([$type:ty] $($errors:tt)*) => {
        <$type as $crate::codegen::Transferable<{ $crate::__whole!($type, $crate::codegen::PLAIN) } $($errors)*>>::PART
    };
    (($part:expr) $($errors:tt)*) => {
        $part
    };
}

/// Returns the way of a whole request or response, which is `$otherwise` if it is not a message.
#[doc(hidden)]
#[macro_export]
macro_rules! __whole {
    ($type:ty, $otherwise:expr) => {
        if $crate::codegen::TraitProbe::<$type>::IS_MESSAGE {
            $crate::codegen::MESSAGE
        } else if $crate::codegen::TraitProbe::<$type>::IS_BOXED {
            $crate::codegen::BOXED
        } else {
            $otherwise
        }
    };
}
