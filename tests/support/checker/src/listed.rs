//! Enums that know their variants.

/// An enum with `ALL` its variants, in order, and a `name()`, where each is given one.
#[macro_export]
macro_rules! listed {
    ($(#[$meta:meta])* $vis:vis enum $enum:ident { $($(#[$doc:meta])* $variant:ident = $name:expr,)* }) => {
        $crate::listed! { $(#[$meta])* $vis enum $enum { $($(#[$doc])* $variant,)* } }

        impl $enum {
            /// As histories and reports have it.
            #[must_use]
            $vis fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
    ($(#[$meta:meta])* $vis:vis enum $enum:ident { $($(#[$doc:meta])* $variant:ident,)* }) => {
        $(#[$meta])*
        $vis enum $enum {
            $($(#[$doc])* $variant,)*
        }

        impl $enum {
            /// Every one, in order.
            $vis const ALL: [Self; [$(Self::$variant),*].len()] = [$(Self::$variant),*];
        }
    };
}
