//! Macros that convert between a stored form and the type that the rest of the crate uses.

/// Implements `From` in both directions, for two enums.
///
/// Each line names a variant that both have, with its fields. Every field is converted with `into`; `field: Box` marks
/// one that only the type in memory boxes. The arms in `from_stored` and `to_stored` handle the rest. In them, `Stored`
/// is the stored form.
macro_rules! mirror {
    (
        enum $stored:ident = $type:ident {
            $($variant:ident $({ $($field:ident $(: $boxed:ident)?),* })? $(($($item:ident),*))?,)*
        }
        from_stored { $($up:pat => $up_value:expr,)* }
        to_stored { $($down:pat => $down_value:expr,)* }
    ) => {
        const _: () = {
            type Stored = $stored;

            impl From<Stored> for $type {
                fn from(stored: Stored) -> Self {
                    match stored {
                        $($up => $up_value,)*
                        $(Stored::$variant $({ $($field),* })? $(($($item),*))? => {
                            $($(let $field = $field.into(); $(let $field = $boxed::new($field);)?)*)?
                            Self::$variant $({ $($field),* })? $(($($item.into()),*))?
                        })*
                    }
                }
            }

            impl From<$type> for Stored {
                fn from(value: $type) -> Self {
                    match value {
                        $($down => $down_value,)*
                        $($type::$variant $({ $($field),* })? $(($($item),*))? => {
                            $($($(let $field: $boxed<_> = $field; let $field = *$field;)?)*)?
                            Self::$variant $({ $($field: $field.into()),* })? $(($($item.into()),*))?
                        })*
                    }
                }
            }
        };
    };
}
pub(super) use mirror;

/// Implements serde for a type by converting it to and from its stored form.
macro_rules! serde_as {
    ($type:ty, $stored:ty) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                <$stored>::from(self.clone()).serialize(to)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                <$stored>::deserialize(from).map(Self::from)
            }
        }
    };
}
pub(super) use serde_as;
