//! `format=resolved`: an Avro schema in which each referenced type is defined at its first use.

use std::collections::{HashMap, HashSet};

use serde_json::Value as Json;

use crate::error::{Error, Result};

/// JSON parsers refuse deeper texts.
const DEPTH_MAX: usize = 128;
/// The attributes of a schema, and of a field, that hold schemas.
const CHILDREN: [&str; 4] = ["type", "fields", "items", "values"];

/// Returns `schema` with the types that it takes from `references`.
pub(super) fn resolve<'a>(schema: &'a str, references: impl Iterator<Item = &'a str>) -> Result<String> {
    let parse = |text| serde_json::from_str::<Json>(text).map_err(Error::invalid_schema);
    let (mut schema, references) = (parse(schema)?, references.map(parse).collect::<Result<Vec<_>>>()?);
    let mut resolver = Resolver::default();
    references.iter().for_each(|reference| resolver.collect(reference, ""));
    resolver.inline(&mut schema, "", 0)?;
    Ok(schema.to_string())
}

#[derive(Default)]
struct Resolver<'a> {
    /// The types that the references define, by full name.
    available: HashMap<String, &'a Json>,
    /// The full names of the types that the result has defined so far.
    defined: HashSet<String>,
}

pub(super) fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.trim_start_matches('.').to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}

pub(super) fn namespace_of(full_name: &str) -> &str {
    full_name.rsplit_once('.').map_or("", |(namespace, _)| namespace)
}

/// The full name of the type that a schema defines.
pub(super) fn defined_name(schema: &Json, namespace: &str) -> Option<String> {
    schema["type"].as_str().filter(|kind| ["record", "error", "enum", "fixed"].contains(kind))?;
    Some(full_name(schema["name"].as_str()?, schema["namespace"].as_str().unwrap_or(namespace)))
}

impl<'a> Resolver<'a> {
    fn collect(&mut self, schema: &'a Json, namespace: &str) {
        let name = defined_name(schema, namespace);
        let namespace = name.as_deref().map_or(namespace, namespace_of);
        let children = CHILDREN.iter().filter_map(|child| schema.get(child));
        children
            .chain(schema.as_array().into_iter().flatten())
            .for_each(|child| self.collect(child, namespace));
        self.available.extend(name.map(|name| (name, schema)));
    }

    /// Replaces the first use of each referenced type with its definition, and a repeated definition with its name.
    /// `namespace` is that of the enclosing type.
    fn inline(&mut self, schema: &mut Json, namespace: &str, depth: usize) -> Result<()> {
        if depth > DEPTH_MAX {
            return Err(Error::invalid_schema(format!("resolved, it is more than {DEPTH_MAX} levels deep")));
        }

        if let Some(used) = schema.as_str() {
            // A name without a dot may also mean a type without a namespace.
            let is_known = |name: &String| self.defined.contains(name) || self.available.contains_key(name);
            let name = [full_name(used, namespace), used.to_owned()].into_iter().find(is_known);

            // A primitive type, and a type that is already defined, stays a name.
            let Some(name) = name.filter(|name| !self.defined.contains(name)) else { return Ok(()) };
            *schema = self.available[&name].clone();

            // The definition would inherit the namespace of its new place, so its own is made explicit.
            if namespace_of(&name) != namespace {
                schema["namespace"] = namespace_of(&name).into();
            }
        }

        let name = defined_name(schema, namespace);
        if let Some(name) = name.as_ref().filter(|name| !self.defined.insert((*name).clone())) {
            *schema = name.as_str().into();
            return Ok(());
        }

        let namespace = name.as_deref().map_or(namespace, namespace_of);
        for branch in schema.as_array_mut().into_iter().flatten() {
            self.inline(branch, namespace, depth + 1)?;
        }
        // The `type` of a named schema is a keyword. So for such a schema the first of `CHILDREN`, which is `type`, is
        // skipped.
        for child in &CHILDREN[usize::from(name.is_some())..] {
            if let Some(child) = schema.get_mut(child) {
                self.inline(child, namespace, depth + 1)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_referenced_type_is_defined_once_in_its_namespace() {
        let references = [
            r#"{"type":"record","name":"Address","namespace":"geo","fields":[
                {"name":"kind","type":{"type":"enum","name":"Kind","symbols":["A"]}},{"name":"next","type":["null","Address"]}]}"#,
            r#"{"type":"fixed","name":"Unused","size":1}"#,
        ];
        let schema = r#"{"type":"record","name":"shop.Order","fields":[{"name":"a","type":"geo.Kind"},
            {"name":"b","type":{"type":"array","items":"geo.Address"}},{"name":"c","type":["null","geo.Address"]}]}"#;
        let resolved = resolve(schema, references.into_iter()).unwrap();
        let expected = r#"{"name":"shop.Order","type":"record","fields":[{"name":"a","type":{"name":"geo.Kind","type":"enum","symbols":["A"]}},{"name":"b","type":{"type":"array","items":{"name":"geo.Address","type":"record","fields":[{"name":"kind","type":"geo.Kind"},{"name":"next","type":["null","geo.Address"]}]}}},{"name":"c","type":["null","geo.Address"]}]}"#;
        assert_eq!(apache_avro::Schema::parse_str(&resolved).unwrap().canonical_form(), expected);
    }
}
