//! Macros that generate etcd's messages and enums, with their protobuf and JSON encodings.

/// Generates message structs. Each field is written as `TAG NAME: TYPE`. As in protobuf, a field
/// with its default value is not sent, and unknown fields are ignored.
macro_rules! messages {
    ($($(#[$about:meta])* $name:ident { $($tag:literal $field:ident: $type:ty),* $(,)? })*) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, PartialEq, Default)]
        #[allow(missing_docs, reason = "etcd documents its messages")]
        pub struct $name {
            $(pub $field: $type,)*
        }

        impl NestedMessage for $name {}

        #[allow(
            unused_variables,
            clippy::match_single_binding,
            reason = "some messages have no fields"
        )]
        impl prost::Message for $name {
            fn encode_raw(&self, to: &mut impl BufMut) {
                $(if !self.$field.is_default() {
                    self.$field.write($tag, to);
                })*
            }

            fn merge_field(
                &mut self,
                tag: u32,
                wire: WireType,
                from: &mut impl Buf,
                context: DecodeContext,
            ) -> Result<(), DecodeError> {
                match tag {
                    $($tag => self.$field.read(wire, from, context),)*
                    _ => skip_field(wire, tag, from, context),
                }
            }

            fn encoded_len(&self) -> usize {
                0 $(+ if self.$field.is_default() { 0 } else { self.$field.protobuf_len($tag) })*
            }

            fn clear(&mut self) {
                *self = Self::default();
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                #[allow(unused_mut, reason = "some messages have no fields")]
                let mut fields = to.serialize_map(None)?;
                $(if !self.$field.is_default() {
                    let name = field::wire_name(stringify!($field));
                    fields.serialize_entry(name, &Json(&self.$field))?;
                })*
                fields.end()
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                struct MessageVisitor;

                impl<'de> Visitor<'de> for MessageVisitor {
                    type Value = $name;

                    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                        f.write_str(concat!("the fields of ", stringify!($name)))
                    }

                    #[allow(unused_mut, unused_variables, reason = "some messages have no fields")]
                    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<$name, A::Error> {
                        let mut message = $name::default();
                        while let Some(name) = from.next_key::<String>()? {
                            $(if field::matches_field_name(
                                &name,
                                field::wire_name(stringify!($field)),
                            ) {
                                message.$field = from.next_value::<FromJson<$type>>()?.0;
                                continue;
                            })*
                            from.next_value::<IgnoredAny>()?;
                        }
                        Ok(message)
                    }
                }

                from.deserialize_map(MessageVisitor)
            }
        }
    )*};
}
pub(super) use messages;

/// Generates enums. Each variant is written as `NUMBER NAME "TEXT"`, where the text is its name in
/// JSON. The first variant is the default.
macro_rules! enumerations {
    ($($(#[$about:meta])* $name:ident {
        $zero:literal $first:ident $first_text:literal
        $(, $number:literal $choice:ident $text:literal)* $(,)?
    })*) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
        #[allow(missing_docs, reason = "etcd documents its messages")]
        pub enum $name {
            #[default]
            $first,
            $($choice,)*
            /// A number that this version of paxosd does not know.
            Other(i32),
        }

        impl $name {
            const fn of_number(number: i32) -> Self {
                match number {
                    $zero => Self::$first,
                    $($number => Self::$choice,)*
                    _ => Self::Other(number),
                }
            }

            const fn number(self) -> i32 {
                match self {
                    Self::$first => $zero,
                    $(Self::$choice => $number,)*
                    Self::Other(number) => number,
                }
            }
        }

        impl Field for $name {
            fn protobuf_len(&self, tag: u32) -> usize {
                int32::encoded_len(tag, &self.number())
            }

            fn write(&self, tag: u32, to: &mut impl BufMut) {
                int32::encode(tag, &self.number(), to);
            }

            fn read(
                &mut self,
                wire: WireType,
                from: &mut impl Buf,
                context: DecodeContext,
            ) -> Result<(), DecodeError> {
                let mut number = 0;
                int32::merge(wire, &mut number, from, context)?;
                *self = Self::of_number(number);
                Ok(())
            }

            fn read_repeated(
                list: &mut Vec<Self>,
                wire: WireType,
                from: &mut impl Buf,
                context: DecodeContext,
            ) -> Result<(), DecodeError> {
                let mut numbers = Vec::new();
                int32::merge_repeated(wire, &mut numbers, from, context)?;
                list.extend(numbers.into_iter().map(Self::of_number));
                Ok(())
            }

            fn to_json<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                match self {
                    Self::$first => to.serialize_str($first_text),
                    $(Self::$choice => to.serialize_str($text),)*
                    Self::Other(number) => to.serialize_i32(*number),
                }
            }

            fn from_json<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                struct EnumVisitor;

                impl Visitor<'_> for EnumVisitor {
                    type Value = $name;

                    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                        f.write_str(concat!("one of ", $first_text $(, ", ", $text)*))
                    }

                    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<$name, E> {
                        match text {
                            $first_text => Ok($name::$first),
                            $($text => Ok($name::$choice),)*
                            _ => Err(E::invalid_value(Unexpected::Str(text), &self)),
                        }
                    }

                    fn visit_i64<E: serde::de::Error>(self, number: i64) -> Result<$name, E> {
                        let small = i32::try_from(number);
                        small.map($name::of_number).map_err(E::custom)
                    }

                    fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<$name, E> {
                        let small = i32::try_from(number);
                        small.map($name::of_number).map_err(E::custom)
                    }

                    fn visit_f64<E: serde::de::Error>(self, number: f64) -> Result<$name, E> {
                        let whole = field::parse_integer(&number.to_string());
                        let wrong = || E::invalid_value(Unexpected::Float(number), &self);
                        whole.map($name::of_number).ok_or_else(wrong)
                    }

                    fn visit_unit<E: serde::de::Error>(self) -> Result<$name, E> {
                        Ok($name::default())
                    }
                }

                from.deserialize_any(EnumVisitor)
            }
        }
    )*};
}
pub(super) use enumerations;
