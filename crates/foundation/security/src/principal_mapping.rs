//! Rules that turn a certificate subject or a Kerberos principal into a user name. The first rule that matches applies.

use fancy_regex::{Captures, Regex};

use crate::kerberos::Name;
use crate::patterns::{compile, whole};
use crate::{Result, Settings, misconfigured, rejected};

const SUBJECT_RULES: &str = "ssl.principal.mapping.rules";
const KERBEROS_RULES: &str = "sasl.kerberos.principal.to.local.rules";

/// The rules of `ssl.principal.mapping.rules`. `None` is the rule `DEFAULT`.
#[derive(Debug)]
pub struct SubjectRules(Vec<Option<Rewrite>>);

/// The rules of `sasl.kerberos.principal.to.local.rules`. `None` is the rule `DEFAULT`.
pub(crate) struct KerberosRules {
    rules: Vec<Option<KerberosRule>>,
    default_realm: String,
}

/// A rule for principals with this many components. `format` builds the name that is rewritten.
struct KerberosRule {
    components: usize,
    format: String,
    rewrite: Rewrite,
}

#[derive(Debug)]
struct Rewrite {
    /// The pattern that the whole name must match for the rule to apply.
    condition: Regex,
    substitution: Option<(Regex, String)>,
    /// Whether every match is substituted, instead of only the first.
    is_global: bool,
    /// `L` for lower case, `U` for upper case, or empty.
    case: String,
}

impl SubjectRules {
    /// Parses the setting.
    pub fn new(settings: &Settings) -> Result<Self> {
        if settings.get(SUBJECT_RULES).is_none() {
            return Ok(Self(vec![None]));
        }

        let syntax = r"RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?)";
        parse_rules(settings, SUBJECT_RULES, syntax, |rule| {
            let condition = whole(&rule[1])?;
            Ok(Rewrite {
                substitution: Some((compile(&rule[1])?, rule[2].to_owned())),
                condition,
                is_global: true,
                case: rule[3].to_owned(),
            })
        })
        .map(Self)
    }

    /// Returns the user name for a subject in RFC 2253 form.
    pub fn apply(&self, subject: &str) -> Result<String> {
        let name = self.0.iter().find_map(|rule| {
            rule.as_ref().map_or_else(|| Some(subject.to_owned()), |rule| rule.apply(subject))
        });
        name.ok_or_else(|| {
            rejected(format!("no rule of {SUBJECT_RULES} matches {subject:?}; add one, or DEFAULT"))
        })
    }
}

impl KerberosRules {
    pub(crate) fn new(settings: &Settings, default_realm: String) -> Result<Self> {
        let syntax = r"RULE:\[(\d{1,4}):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU]?)";
        let rules = parse_rules(settings, KERBEROS_RULES, syntax, |rule| {
            let rewrite = Rewrite {
                condition: whole(rule.get(3).map_or(".*", |found| found.as_str()))?,
                substitution: rule
                    .get(4)
                    .map(|from| compile(from.as_str()))
                    .transpose()?
                    .map(|from| (from, rule[5].to_owned())),
                is_global: rule.get(6).is_some(),
                case: rule[7].to_owned(),
            };
            Ok(KerberosRule {
                components: rule[1].parse().unwrap_or_default(),
                format: rule[2].to_owned(),
                rewrite,
            })
        })?;
        Ok(Self { rules, default_realm })
    }

    pub(crate) fn apply(&self, name: &Name) -> Result<String> {
        let parts: Vec<&str> =
            [&name.realm].into_iter().chain(&name.components).map(String::as_str).collect();
        let short = self.rules.iter().find_map(|rule| match rule {
            None => name.components.first().filter(|_| name.realm == self.default_realm).cloned(),
            Some(rule) if rule.components == name.components.len() => {
                rule.rewrite.apply(&substitute(&rule.format, &parts))
            }
            Some(_) => None,
        });
        short.filter(|short| !short.contains(['/', '@'])).ok_or_else(|| {
            rejected(format!(
                "no rule of {KERBEROS_RULES} gives a simple name for {:?}; add one",
                name.to_string()
            ))
        })
    }
}

impl Rewrite {
    fn apply(&self, name: &str) -> Option<String> {
        if !self.condition.is_match(name).ok()? {
            return None;
        }

        let name = match &self.substitution {
            None => name.into(),
            Some((from, to)) => {
                let replace = |found: &Captures<'_, str>| {
                    let groups: Vec<_> =
                        found.iter().map(|group| group.map_or("", |group| group.as_str())).collect();
                    substitute(to, &groups)
                };
                from.try_replacen(name, usize::from(!self.is_global), replace).ok()?
            }
        };

        Some(match self.case.as_str() {
            "L" => name.to_lowercase(),
            "U" => name.to_uppercase(),
            _ => name.into_owned(),
        })
    }
}

/// Expands `$1` and backslash escapes. A reference to a group that does not exist stays as it is.
fn substitute(template: &str, groups: &[&str]) -> String {
    let (mut result, mut chars) = (String::new(), template.chars().peekable());
    while let Some(c) = chars.next() {
        // After `$`, digits are taken for as long as they still name a group.
        let mut group = None;
        while let Some(digit) = chars.peek().and_then(|next| next.to_digit(10)).filter(|_| c == '$') {
            let longer = group.unwrap_or(0) * 10 + digit as usize;
            if longer >= groups.len() {
                break;
            }
            chars.next();
            group = Some(longer);
        }

        match group {
            Some(group) => result += groups[group],
            None if c == '\\' => result.extend(chars.next()),
            None => result.push(c),
        }
    }
    result
}

/// Parses the comma-separated rules of the setting `name`. Each is `DEFAULT`, or matches `syntax` and is passed to
/// `build`.
fn parse_rules<T>(
    settings: &Settings,
    name: &str,
    syntax: &str,
    build: impl Fn(&Captures<'_, str>) -> Result<T>,
) -> Result<Vec<Option<T>>> {
    let next = compile(&format!(r"^(?:DEFAULT|{syntax})\s*(?:,\s*|$)"))?;
    let (mut rest, mut rules) = (settings.get(name).unwrap_or("DEFAULT"), Vec::new());
    while !rest.is_empty() {
        let rule = next
            .captures(rest)
            .ok()
            .flatten()
            .ok_or_else(|| misconfigured(format!("{name}: invalid rule: {rest}")))?;
        rules.push(rule.get(1).map(|_| build(&rule)).transpose().map_err(|error| error.context(name))?);
        rest = &rest[rule[0].len()..];
    }
    Ok(rules)
}
