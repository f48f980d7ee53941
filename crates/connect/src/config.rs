//! Configuration definitions, like Kafka's `ConfigDef`. Each connector, converter and transform has a table
//! of keys, which validates its values, documents them and describes them over REST.
//!
//! ```
//! use connect::config::{ConfigKey, Importance, Type, Validator};
//!
//! const KEYS: &[ConfigKey] = &[
//!     ConfigKey::new("file", Type::String, Importance::High, "Where the lines go."),
//!     ConfigKey::new("batch.size", Type::Int, Importance::Low, "Lines at once.")
//!         .default("2000")
//!         .validator(Validator::AtLeast(1)),
//!     ConfigKey::new("password", Type::Password, Importance::Medium, "Never printed.").null(),
//! ];
//! let properties = [("file".to_owned(), "a.txt".to_owned())].into();
//! let config = connect::Config::parse(&[KEYS], &properties)?;
//! assert_eq!((config.string("file"), config.int("batch.size")), ("a.txt", 2000));
//! assert_eq!(config.optional("password"), None);
//! # Ok::<(), connect::Error>(())
//! ```

mod parsed;
mod validation;
mod value;

use std::collections::BTreeMap;

pub use parsed::Config;
pub use validation::{ConfigInfo, Validation};
pub use value::ConfigValue;

/// Unparsed configuration properties.
pub type Properties = BTreeMap<String, String>;

/// The type of a config value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// true or false.
    Boolean,
    /// A string.
    String,
    /// A 32-bit integer.
    Int,
    /// A 16-bit integer.
    Short,
    /// A 64-bit integer.
    Long,
    /// A floating-point number.
    Double,
    /// A comma-separated list.
    List,
    /// The name of a connector, converter, transform or predicate.
    Class,
    /// A secret string, which is never printed.
    Password,
}

/// The importance of a key in documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the variant names are self-explanatory")]
pub enum Importance {
    High,
    Medium,
    Low,
}

/// The width of an input field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variant names are self-explanatory")]
pub enum Width {
    #[default]
    None,
    Short,
    Medium,
    Long,
}

/// The default value of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultValue {
    /// No default: the key is required.
    Required,
    /// The default is null.
    Null,
    /// The default, in its unparsed form.
    Value(&'static str),
}

impl DefaultValue {
    /// Returns the unparsed default, if there is one.
    pub fn text(self) -> Option<&'static str> {
        match self {
            Self::Value(text) => Some(text),
            Self::Required | Self::Null => None,
        }
    }
}

/// A constraint on a value, in addition to its type.
#[derive(Clone, Copy, Debug)]
pub enum Validator {
    /// No constraint.
    Any,
    /// A number with an inclusive lower bound.
    AtLeast(i64),
    /// A number within inclusive bounds.
    Between(i64, i64),
    /// One of these strings. For a list, the constraint applies to each item.
    OneOf(&'static [&'static str]),
    /// Like `OneOf`, but case-insensitive.
    OneOfAnyCase(&'static [&'static str]),
    /// A non-empty string.
    NonEmpty,
    /// A custom check. The error that the check returns is appended to `Invalid value x for configuration y: `.
    Check(fn(&str) -> Result<(), String>),
}

/// The definition of one config key.
#[derive(Clone, Copy, Debug)]
pub struct ConfigKey {
    /// The key's name.
    pub name: &'static str,
    /// The type of the key's value.
    pub kind: Type,
    /// The value that applies when the key is not set.
    pub default: DefaultValue,
    /// The constraint on the key's value.
    pub validator: Validator,
    /// The key's importance in documentation.
    pub importance: Importance,
    /// The key's documentation.
    pub doc: &'static str,
    /// The group in which a UI shows the key.
    pub group: Option<&'static str>,
    /// The key's position in its group, from 1.
    pub order: i32,
    /// The width of the key's input field in a UI.
    pub width: Width,
    /// The name that a UI shows for the key.
    pub display_name: Option<&'static str>,
    /// Keys whose values and recommendations depend on this one.
    pub dependents: &'static [&'static str],
    /// Recommended values.
    pub recommended: &'static [&'static str],
}

impl ConfigKey {
    /// Defines a key. It is required unless [`ConfigKey::default`] or [`ConfigKey::null`] is called.
    pub const fn new(name: &'static str, kind: Type, importance: Importance, doc: &'static str) -> Self {
        Self {
            name,
            kind,
            default: DefaultValue::Required,
            validator: Validator::Any,
            importance,
            doc,
            group: None,
            order: -1,
            width: Width::None,
            display_name: None,
            dependents: &[],
            recommended: &[],
        }
    }

    /// Sets the default value.
    pub const fn default(mut self, value: &'static str) -> Self {
        self.default = DefaultValue::Value(value);
        self
    }

    /// Makes the key optional, with a null default.
    pub const fn null(mut self) -> Self {
        self.default = DefaultValue::Null;
        self
    }

    /// Sets the validator.
    pub const fn validator(mut self, validator: Validator) -> Self {
        self.validator = validator;
        self
    }

    /// Sets the group, the position in it, the width and the display name.
    pub const fn shown(
        mut self,
        group: &'static str,
        order: i32,
        width: Width,
        display_name: &'static str,
    ) -> Self {
        self.group = Some(group);
        self.order = order;
        self.width = width;
        self.display_name = Some(display_name);
        self
    }

    /// Sets the width of the input field.
    pub const fn wide(mut self, width: Width) -> Self {
        self.width = width;
        self
    }

    /// Sets the keys that depend on this one.
    pub const fn dependents(mut self, names: &'static [&'static str]) -> Self {
        self.dependents = names;
        self
    }

    /// Sets the recommended values.
    pub const fn recommended(mut self, values: &'static [&'static str]) -> Self {
        self.recommended = values;
        self
    }
}
