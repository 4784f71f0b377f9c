//! Message kinds: the name, frame number and priority class of each.
//!
//! Each protocol has one table next to its enum ([`kinds!`]). Everything that must know all kinds is generated from
//! these tables: the numbers in frames, the names in traces, the priority on a connection, and the names that a filter
//! accepts.

/// The priority class of a message on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Cluster control traffic, which is sent before all data.
    Control,
    /// Request traffic, which is prioritized by size.
    Data,
}

impl Class {
    /// The size in bytes up to which a data message overtakes larger ones. It takes 131 µs on a 1 Gbit/s link, which is
    /// comparable to the network latency.
    pub const SMALL_BYTES_MAX: usize = 16 << 10;
}

/// Defines the kinds of one protocol, with one `number Variant "name" Class` line per message variant.
///
/// A number is never reused for another message. The name appears in traces, so it stays the same when a variant is
/// renamed. A message that a periodic protocol sends even when idle has `background` after its class.
macro_rules! kinds {
    (
        $(#[$doc:meta])* $kinds:ident of $message:ident
        $($number:literal $variant:ident $name:literal $class:ident $($background:ident)?,)*
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $kinds {
            $(#[doc = concat!("See [`", stringify!($message), "::", stringify!($variant), "`].")] $variant = $number,)*
        }

        impl $kinds {
            /// All kinds, in table order.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Returns the number used in frames.
            pub const fn number(self) -> u8 {
                self as u8
            }
            /// Returns the kind with this frame number.
            pub const fn from_number(number: u8) -> Option<Self> {
                match number {
                    $($number => Some(Self::$variant),)*
                    _ => None,
                }
            }
            /// Returns the name used in traces.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }
            /// Returns the priority class.
            pub const fn class(self) -> $crate::io::message::Class {
                match self { $(Self::$variant => $crate::io::message::Class::$class,)* }
            }
            /// Returns whether this kind is sent periodically even when idle. A cluster that sends nothing else is
            /// quiescent.
            pub const fn is_background(self) -> bool {
                match self { $(Self::$variant => $crate::io::message::kind::is_background!($($background)?),)* }
            }
        }

        impl $message {
            /// Returns the message's kind.
            pub const fn kind(&self) -> $kinds {
                match self { $(Self::$variant { .. } => $kinds::$variant,)* }
            }
        }
    };
}
pub(crate) use kinds;

macro_rules! is_background {
    () => {
        false
    };
    (background) => {
        true
    };
}
pub(crate) use is_background;

/// Defines `Body` and `Kind` over all protocols, with one `Protocol(Message, Kinds)` line per protocol.
macro_rules! protocols {
    ($($(#[$doc:meta])* $protocol:ident($message:ident, $kinds:ident),)*) => {
        /// A message of any protocol.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Body {
            $($(#[$doc])* $protocol($message),)*
        }

        impl Body {
            /// Returns the message's kind.
            pub const fn kind(&self) -> Kind {
                match self { $(Self::$protocol(message) => Kind::$protocol(message.kind()),)* }
            }
        }

        /// A message kind of any protocol.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Kind {
            $($(#[$doc])* $protocol($kinds),)*
        }

        impl Kind {
            /// The number of kinds.
            pub const COUNT: usize = 0 $(+ $kinds::ALL.len())*;
            /// The names of all kinds, indexed by [`Kind::index`].
            pub const NAMES: [&'static str; Self::COUNT] = {
                let mut names = [""; Self::COUNT];
                let mut at = 0;
                $(
                    let mut of_protocol = 0;
                    while of_protocol < $kinds::ALL.len() {
                        names[at] = $kinds::ALL[of_protocol].name();
                        at += 1;
                        of_protocol += 1;
                    }
                )*
                names
            };
            /// Maps a frame number to the kind's index. Two kinds with the same number cause a compile error.
            const INDEX: [u8; 256] = {
                assert!(Self::COUNT < 256);
                let mut index = [u8::MAX; 256];
                let mut at = 0;
                $(
                    let mut of_protocol = 0;
                    while of_protocol < $kinds::ALL.len() {
                        let number = $kinds::ALL[of_protocol].number() as usize;
                        assert!(index[number] == u8::MAX, "each message kind must have a unique number");
                        index[number] = at;
                        at += 1;
                        of_protocol += 1;
                    }
                )*
                index
            };

            /// Returns the number used in frames.
            pub const fn number(self) -> u8 {
                match self { $(Self::$protocol(kind) => kind.number(),)* }
            }
            /// Returns the kind with this frame number.
            pub const fn from_number(number: u8) -> Option<Self> {
                $(if let Some(kind) = $kinds::from_number(number) {
                    return Some(Self::$protocol(kind));
                })*
                None
            }
            /// Returns the name used in traces.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$protocol(kind) => kind.name(),)* }
            }
            /// Returns the priority class.
            pub const fn class(self) -> Class {
                match self { $(Self::$protocol(kind) => kind.class(),)* }
            }
            /// Returns whether this kind is sent periodically even when idle. A cluster that sends nothing else is
            /// quiescent.
            pub const fn is_background(self) -> bool {
                match self { $(Self::$protocol(kind) => kind.is_background(),)* }
            }
            /// Returns the zero-based index among all kinds, for tables with one row per kind.
            pub const fn index(self) -> usize {
                Self::INDEX[self.number() as usize] as usize
            }
        }
    };
}
pub(crate) use protocols;
