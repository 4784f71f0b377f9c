//! What a kind of message is called, what number it has in a frame, and how urgent it is.
//!
//! Each protocol has one table, beside its enum ([`kinds!`]). Everything that must know all kinds follows from the
//! tables: the numbers in frames, the names in traces, the priority on a connection, and what a filter can name.

/// What may overtake a message on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Keeps the cluster together: goes before all data.
    Control,
    /// Serves requests: goes by its size.
    Data,
}

/// The table of one protocol: `number Variant "name" Class`, a line for each variant of its message. A number is never
/// used again for something else; the name is that of traces, which outlive a renamed variant. What a periodic protocol
/// sends for ever, whether or not there is anything to do, says `background` after its class.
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
            /// All of them, in the order of the table.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The number in a frame.
            pub const fn number(self) -> u8 {
                self as u8
            }
            /// The kind of that number.
            pub const fn from_number(number: u8) -> Option<Self> {
                match number {
                    $($number => Some(Self::$variant),)*
                    _ => None,
                }
            }
            /// The name in traces.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }
            /// What may overtake it.
            pub const fn class(self) -> $crate::io::message::Class {
                match self { $(Self::$variant => $crate::io::message::Class::$class,)* }
            }
            /// Whether it goes on for ever: a cluster that sends nothing else is at rest.
            pub const fn is_background(self) -> bool {
                match self { $(Self::$variant => $crate::io::message::kind::is_background!($($background)?),)* }
            }
        }

        impl $message {
            /// Its kind.
            pub const fn kind(&self) -> $kinds {
                match self { $(Self::$variant { .. } => $kinds::$variant,)* }
            }
        }
    };
}
pub(super) use kinds;

macro_rules! is_background {
    () => {
        false
    };
    (background) => {
        true
    };
}
pub(super) use is_background;

/// The protocols that talk: `Protocol(Message, Kinds)`, a line for each.
macro_rules! protocols {
    ($($(#[$doc:meta])* $protocol:ident($message:ident, $kinds:ident),)*) => {
        /// The protocols that talk.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Body {
            $($(#[$doc])* $protocol($message),)*
        }

        impl Body {
            /// Its kind.
            pub const fn kind(&self) -> Kind {
                match self { $(Self::$protocol(message) => Kind::$protocol(message.kind()),)* }
            }
        }

        /// A kind of message of any protocol.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Kind {
            $($(#[$doc])* $protocol($kinds),)*
        }

        impl Kind {
            /// How many there are.
            pub const COUNT: usize = 0 $(+ $kinds::ALL.len())*;
            /// Their names; the place of a name is [`Kind::index`].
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
            /// From a number in a frame to the place among all kinds. Two kinds of one number do not compile.
            const INDEX: [u8; 256] = {
                assert!(Self::COUNT < 256);
                let mut index = [u8::MAX; 256];
                let mut at = 0;
                $(
                    let mut of_protocol = 0;
                    while of_protocol < $kinds::ALL.len() {
                        let number = $kinds::ALL[of_protocol].number() as usize;
                        assert!(index[number] == u8::MAX, "each kind has a number of its own");
                        index[number] = at;
                        at += 1;
                        of_protocol += 1;
                    }
                )*
                index
            };

            /// The number in a frame.
            pub const fn number(self) -> u8 {
                match self { $(Self::$protocol(kind) => kind.number(),)* }
            }
            /// The kind of that number.
            pub const fn from_number(number: u8) -> Option<Self> {
                $(if let Some(kind) = $kinds::from_number(number) {
                    return Some(Self::$protocol(kind));
                })*
                None
            }
            /// The name in traces.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$protocol(kind) => kind.name(),)* }
            }
            /// What may overtake it.
            pub const fn class(self) -> Class {
                match self { $(Self::$protocol(kind) => kind.class(),)* }
            }
            /// Whether it goes on for ever: a cluster that sends nothing else is at rest.
            pub const fn is_background(self) -> bool {
                match self { $(Self::$protocol(kind) => kind.is_background(),)* }
            }
            /// Its place among all kinds, from 0: for tables with a row a kind.
            pub const fn index(self) -> usize {
                Self::INDEX[self.number() as usize] as usize
            }
        }
    };
}
pub(super) use protocols;
