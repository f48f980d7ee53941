//! Compiles the constructors `ARRAY[…]`, `MAP(…)` and `STRUCT(…)`.

use super::{Compiled, Compiler, problem};
use crate::data::types::{Field, SqlType};
use crate::data::value::Value;
use crate::error::{Error, EvaluationError, Result};
use crate::functions;
use crate::syntax::expression::Expression;

impl Compiler<'_> {
    pub(super) fn array(&mut self, items: &[Expression]) -> Result<Compiled> {
        if items.is_empty() {
            return Err(Error::statement(
                "Array constructor cannot be empty. Please supply at least one element.",
            ));
        }

        let kind = self.common(&items.iter().collect::<Vec<_>>())?;
        let kind = kind.ok_or_else(|| {
            Error::statement("Cannot construct an array with all NULL elements. CAST one of them.")
        })?;
        self.compile_as(&Expression::Array(items.to_vec()), &SqlType::array(kind))
    }

    pub(super) fn map(&mut self, entries: &[(Expression, Expression)]) -> Result<Compiled> {
        if entries.is_empty() {
            return Err(Error::statement(
                "Map constructor cannot be empty. Please supply at least one key value pair.",
            ));
        }

        let keys = self.common(&entries.iter().map(|(key, _)| key).collect::<Vec<_>>())?;
        let values = self.common(&entries.iter().map(|(_, value)| value).collect::<Vec<_>>())?;
        let missing = |what: &str| Error::statement(format!("Cannot construct a map with all NULL {what}"));
        let (keys, values) = (keys.ok_or_else(|| missing("keys"))?, values.ok_or_else(|| missing("values"))?);

        let mut compiled = Vec::with_capacity(entries.len());
        for (key, value) in entries {
            compiled.push((self.compile_as(key, &keys)?.run, self.compile_as(value, &values)?.run));
        }
        Ok(Compiled::new(SqlType::map(keys, values), move |env| {
            let entries = compiled.iter().map(|(key, value)| Ok((key(env)?, value(env)?)));
            Ok(functions::map(entries.collect::<Result<Vec<_>, EvaluationError>>()?))
        }))
    }

    pub(super) fn structure(&mut self, fields: &[(String, Expression)]) -> Result<Compiled> {
        let (mut kinds, mut runs) = (Vec::<Field>::new(), Vec::new());
        for (name, value) in fields {
            if kinds.iter().any(|known| known.name == *name) {
                return Err(Error::statement(format!("Duplicate field names found in STRUCT: {name}")));
            }
            let value = self.compile(value)?;
            let kind = value.kind.ok_or_else(|| {
                Error::statement(format!("the field {name} is a NULL without a type; CAST it"))
            })?;
            kinds.push(Field { name: name.clone(), kind });
            runs.push(value.run);
        }

        Ok(Compiled::new(SqlType::Struct(kinds.into()), move |env| {
            let field = |run: &super::Evaluate| {
                run(env).unwrap_or_else(|error| {
                    problem(error.into());
                    Value::Null
                })
            };
            Ok(Value::Struct(runs.iter().map(field).collect()))
        }))
    }
}
