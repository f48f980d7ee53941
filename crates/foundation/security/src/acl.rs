//! Access control lists, decided as by Kafka's `StandardAuthorizer`.

#[cfg(feature = "server")]
mod host_range;
#[cfg(feature = "server")]
mod index;

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use base::error_code::ErrorCode;

#[cfg(feature = "server")]
pub use host_range::HostRange;
#[cfg(feature = "server")]
pub use index::{AclIndex, Decision};

use crate::{Principal, Result, Settings, misconfigured};

/// The name of the only cluster resource.
pub const CLUSTER: &str = "kafka-cluster";
/// Matches every resource name or host.
pub const WILDCARD: &str = "*";

/// Defines an enum of Kafka's ACL codes, with conversions from the wire code and the name.
macro_rules! codes {
    ($(#[$doc:meta])* $type:ident { $($variant:ident = $code:literal $name:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i8)]
        #[non_exhaustive]
        pub enum $type {
            /// A code that this version does not know.
            Unknown = 0,
            /// In a filter: every value.
            Any = 1,
            $(#[doc = concat!("`", $name, "`.")] $variant = $code,)*
        }

        impl $type {
            /// Converts the code used on the wire.
            pub fn from_code(code: i8) -> Self {
                match code {
                    1 => Self::Any,
                    $($code => Self::$variant,)*
                    _ => Self::Unknown,
                }
            }

            /// Returns Kafka's name for the value.
            pub fn name(self) -> &'static str {
                match self {
                    Self::Unknown => "UNKNOWN",
                    Self::Any => "ANY",
                    $(Self::$variant => $name,)*
                }
            }

            /// Parses a name, ignoring letter case, `_` and `-`.
            pub fn parse(text: &str) -> Option<Self> {
                let plain = |text: &str| text.trim().replace(['_', '-'], "").to_uppercase();
                [Self::Any, $(Self::$variant),*].into_iter().find(|value| plain(value.name()) == plain(text))
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

codes! {
    /// What an ACL protects.
    ResourceType {
        Topic = 2 "TOPIC",
        Group = 3 "GROUP",
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        User = 7 "USER",
    }
}

codes! {
    /// How the name in an ACL is compared. In a filter, `Match` selects all ACLs that apply to a name.
    PatternType {
        Match = 2 "MATCH",
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
}

codes! {
    /// What is done with a resource.
    Operation {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

codes! {
    /// Whether an ACL allows or denies.
    PermissionType {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

impl ResourceType {
    /// The operations that apply to resources of this type.
    pub fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Self::Topic => &[Read, Write, Create, Describe, Delete, Alter, DescribeConfigs, AlterConfigs],
            Self::Group => &[Read, Describe, Delete, DescribeConfigs, AlterConfigs],
            Self::Cluster => {
                &[Create, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite, Alter, Describe]
            }
            Self::TransactionalId => &[Describe, Write, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
            Self::Unknown | Self::Any => &[],
        }
    }

    /// The error code of a denial.
    pub fn denial(self) -> ErrorCode {
        match self {
            Self::Topic => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            Self::Group => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            Self::TransactionalId => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            Self::DelegationToken | Self::User => ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED,
            Self::Cluster | Self::Unknown | Self::Any => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        }
    }
}

/// An ACL; or, as an [`AclFilter`], a selection of ACLs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Acl<Text = String> {
    /// The type of the resource.
    pub resource_type: ResourceType,
    /// The resource's name, a prefix of names, or [`WILDCARD`].
    pub name: Text,
    /// How the name is compared.
    pub pattern: PatternType,
    /// The principal, such as `User:alice` or `User:*`.
    pub principal: Text,
    /// An IP address or [`WILDCARD`].
    pub host: Text,
    /// The operation.
    pub operation: Operation,
    /// Allow or deny.
    pub permission: PermissionType,
}

/// Selects ACLs. `None` and `Any` match everything.
pub type AclFilter = Acl<Option<String>>;

impl<Text> Acl<Text> {
    /// Binds an entry (principal, host, operation, permission) to a resource pattern.
    pub fn new(
        (resource_type, name, pattern): (ResourceType, Text, PatternType),
        (principal, host, operation, permission): (Text, Text, Operation, PermissionType),
    ) -> Self {
        Self { resource_type, name, pattern, principal, host, operation, permission }
    }

    /// Like [`Acl::new`], with the codes used on the wire.
    pub fn from_codes(
        (kind, name, pattern): (i8, Text, i8),
        (principal, host, operation, permission): (Text, Text, i8, i8),
    ) -> Self {
        Self::new(
            (ResourceType::from_code(kind), name, PatternType::from_code(pattern)),
            (principal, host, Operation::from_code(operation), PermissionType::from_code(permission)),
        )
    }

    /// The resource pattern.
    pub fn resource(&self) -> (ResourceType, &Text, PatternType) {
        (self.resource_type, &self.name, self.pattern)
    }

    /// Whether any code is unknown.
    pub fn has_unknown(&self) -> bool {
        [self.resource_type as i8, self.pattern as i8, self.operation as i8, self.permission as i8]
            .contains(&0)
    }
}

impl Acl {
    /// Returns whether this ACL's resource pattern covers the resource `name`.
    fn applies_to(&self, name: &str) -> bool {
        match self.pattern {
            PatternType::Prefixed => name.starts_with(&self.name),
            _ => self.name == name || self.name == WILDCARD,
        }
    }
}

impl AclFilter {
    /// Selects every ACL.
    pub fn any() -> Self {
        Self::new(
            (ResourceType::Any, None, PatternType::Any),
            (None, None, Operation::Any, PermissionType::Any),
        )
    }

    /// Whether the filter selects `acl`.
    pub fn matches(&self, acl: &Acl) -> bool {
        let same =
            |wanted: &Option<String>, actual: &String| wanted.as_ref().is_none_or(|wanted| wanted == actual);
        let name_matches = match self.pattern {
            PatternType::Match => self.name.as_ref().is_none_or(|name| acl.applies_to(name)),
            pattern => [PatternType::Any, acl.pattern].contains(&pattern) && same(&self.name, &acl.name),
        };

        name_matches
            && [ResourceType::Any, acl.resource_type].contains(&self.resource_type)
            && same(&self.principal, &acl.principal)
            && same(&self.host, &acl.host)
            && [Operation::Any, acl.operation].contains(&self.operation)
            && [PermissionType::Any, acl.permission].contains(&self.permission)
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource_type, name, pattern, principal, host, operation, permission } = self;
        write!(f, "{permission} {principal} from {host} to {operation} {resource_type} {name} ({pattern})")
    }
}

/// A principal and its address, spelled as in ACLs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subject {
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The IP address as Java prints it.
    pub host: String,
}

impl Subject {
    /// A principal that connects from `address`.
    pub fn new(principal: &Principal, address: IpAddr) -> Self {
        Self { principal: principal.to_string(), host: java_address(address) }
    }
}

/// Formats an address as Java does: IPv6 without `::`.
pub fn java_address(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|segment| format!("{segment:x}")).join(":"),
    }
}

/// The settings of the authorizer.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Policy {
    /// `super.users`.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_unprotected: bool,
}

impl Policy {
    /// Reads the settings.
    pub fn new(settings: &Settings) -> Result<Self> {
        let users = settings
            .get("super.users")
            .unwrap_or_default()
            .split(';')
            .map(str::trim)
            .filter(|user| !user.is_empty());
        let super_users: BTreeSet<String> = users.map(str::to_owned).collect();
        if let Some(user) = super_users.iter().find(|user| !user.contains(':')) {
            return Err(misconfigured(format!("super.users: {user} is not a principal; write User:{user}")));
        }

        Ok(Self { super_users, allows_unprotected: settings.parse("allow.everyone.if.no.acl.found", false)? })
    }

    /// Returns whether `decision` authorizes a principal that is not a super user.
    #[cfg(feature = "server")]
    pub fn allows(&self, decision: Decision<'_>) -> bool {
        match decision {
            Decision::ByAcl(acl) => acl.permission == PermissionType::Allow,
            Decision::NoMatch => false,
            Decision::Unprotected => self.allows_unprotected,
        }
    }
}

/// Reads an address of 4 or 16 bytes.
pub fn address_from_octets(octets: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(octets)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from))
        .ok()
}
