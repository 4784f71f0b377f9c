//! Macros that convert between a released type and its internal counterpart.

use alloc::vec::Vec;

/// Implements `From` in both directions.
///
/// Each line names a released variant and its fields, followed by the internal form if that differs. Every field is
/// converted with `into`; `field: Box` marks one that only the internal type boxes. The arms in `from_released` and
/// `to_released` come first, and handle the rest. In them, `Old` is the released type and `New` the internal one.
macro_rules! mirror {
    (struct $old:ident { $($field:ident),* } = $($new:ident)::+) => {
        mirror!(struct $old { $($field),* } = $($new)::+ { $($field),* });
    };
    (struct $old:ident { $($field:ident),* } = $($new:ident)::+ { $($renamed:tt)* }) => {
        impl From<$old> for $($new)::+ {
            fn from($old { $($field),* }: $old) -> Self {
                $(let $field = $field.into();)*
                Self { $($renamed)* }
            }
        }

        impl From<$($new)::+> for $old {
            fn from($($new)::+ { $($renamed)* }: $($new)::+) -> Self {
                Self { $($field: $field.into()),* }
            }
        }
    };
    (
        enum $old:ident = $($new:ident)::+ {
            $($variant:ident $({ $($field:ident $(: $boxed:ident)?),* })? $(($($item:ident),*))?
                $(=> $renamed:ident $({ $($fields:tt)* })? $(($($items:tt)*))?)?,)*
        }
        $(from_released { $($up:pat $(if $up_guard:expr)? => $up_value:expr,)* })?
        $(to_released { $($down:pat $(if $down_guard:expr)? => $down_value:expr,)* })?
    ) => {
        const _: () = {
            type Old = $old;
            type New = $($new)::+;

            impl From<Old> for New {
                fn from(old: Old) -> Self {
                    match old {
                        $($($up $(if $up_guard)? => $up_value,)*)?
                        $(Old::$variant $({ $($field),* })? $(($($item),*))? => {
                            $($(let $field = $field.into(); $(let $field = $boxed::new($field);)?)*)?
                            $($(let $item = $item.into();)*)?
                            mirror!(@last [New::$variant $({ $($field),* })? $(($($item),*))?]
                                $([New::$renamed $({ $($fields)* })? $(($($items)*))?])?)
                        })*
                    }
                }
            }

            impl From<New> for Old {
                fn from(new: New) -> Self {
                    match new {
                        $($($down $(if $down_guard)? => $down_value,)*)?
                        $(mirror!(@last [New::$variant $({ $($field),* })? $(($($item),*))?]
                            $([New::$renamed $({ $($fields)* })? $(($($items)*))?])?) => {
                            $($($(let $field: $boxed<_> = $field; let $field = *$field;)?)*)?
                            Old::$variant $({ $($field: $field.into()),* })? $(($($item.into()),*))?
                        })*
                    }
                }
            }
        };
    };
    (@last [$($only:tt)*]) => { $($only)* };
    (@last [$($first:tt)*] [$($second:tt)*]) => { $($second)* };
}
pub(super) use mirror;

/// Implements serde for an internal type by converting it to and from its released form.
macro_rules! serde_as {
    ($internal:ty, $released:ty) => {
        impl serde::Serialize for $internal {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                <$released>::from(self.clone()).serialize(to)
            }
        }

        impl<'de> serde::Deserialize<'de> for $internal {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                <$released>::deserialize(from).map(Self::from)
            }
        }
    };
}
pub(super) use serde_as;

/// Converts each element.
pub(super) fn each<A, B: From<A>>(items: Vec<A>) -> Vec<B> {
    items.into_iter().map(B::from).collect()
}
