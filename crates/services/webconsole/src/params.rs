//! The parameters of a request. Numbers may be strings, because JavaScript rounds large ones.

use std::collections::BTreeMap;
use std::str::FromStr;

use operations::records::{Format, ProtoFile, Query, Span, parse_partitions};
use operations::{Error, Result, Session};
use serde_json::Value as Json;

pub(crate) struct Params(pub(crate) Json);

impl Params {
    /// Returns a string parameter. An empty string counts as absent.
    pub(crate) fn optional(&self, name: &str) -> Option<&str> {
        self.0[name].as_str().filter(|text| !text.is_empty())
    }

    pub(crate) fn text(&self, name: &str) -> Result<&str> {
        self.optional(name).ok_or_else(|| Error::invalid(format!("The {name} is missing.")))
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.0[name] == true || self.0[name] == "true"
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let text = self.0[name]
            .as_number()
            .map(ToString::to_string)
            .or_else(|| self.optional(name).map(str::to_owned));
        text.map(|text| {
            text.trim()
                .parse()
                .map_err(|_| Error::invalid(format!("'{text}' is not a valid {}.", name.replace('_', " "))))
        })
        .transpose()
    }

    pub(crate) fn parsed<T: FromStr<Err = Error>>(&self, name: &str) -> Result<Option<T>> {
        self.optional(name).map(str::parse).transpose()
    }

    pub(crate) fn list(&self, name: &str) -> &[Json] {
        self.0[name].as_array().map_or(&[], Vec::as_slice)
    }

    /// Splits a string parameter at whitespace.
    pub(crate) fn words(&self, name: &str) -> Vec<String> {
        self.optional(name).unwrap_or_default().split_whitespace().map(str::to_owned).collect()
    }

    pub(crate) fn map(&self, name: &str) -> BTreeMap<String, Option<String>> {
        self.0[name]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(name, value)| (name.clone(), value.as_str().map(str::to_owned)))
            .collect()
    }

    pub(crate) fn formats(&self) -> Result<[Format; 2]> {
        Ok([self.parsed("key_format")?.unwrap_or_default(), self.parsed("value_format")?.unwrap_or_default()])
    }

    /// Returns the `.proto` file that describes record values, and the name of the message type in it.
    pub(crate) fn proto(&self) -> (Option<ProtoFile>, Option<String>) {
        let file = self.optional("proto").map(|text| {
            let mut file = ProtoFile::default();
            file.text = text.to_owned();
            file
        });
        (file, self.optional("message").map(str::to_owned))
    }

    /// Builds the query that selects the records that the request is about.
    pub(crate) async fn query(&self, session: &Session) -> Result<Query> {
        let span = |span: &Json| {
            let number = |index: usize| span[index].as_i64().or_else(|| span[index].as_str()?.parse().ok());
            Some(Span::new(number(0)?.try_into().ok()?, number(1)?, number(2)?))
        };
        let spans = self.0["spans"].as_array().map(|spans| {
            spans
                .iter()
                .map(span)
                .collect::<Option<_>>()
                .ok_or_else(|| Error::invalid("The offsets are invalid."))
        });

        let mut query = Query::default();
        query.topic = self.text("topic")?.to_owned();
        query.topic_id = self.optional("topic_id").map(str::to_owned);
        query.partitions = parse_partitions(self.optional("partitions").unwrap_or_default())?;
        query.start = self.parsed("from")?.unwrap_or_default();
        query.resume = spans.transpose()?;
        query.key = self.optional("key").map(str::to_owned);
        query.time_zone = self.optional("time_zone").map(str::to_owned);
        (query.proto, query.message) = self.proto();
        query.formats = self.formats()?;
        query.uncommitted = self.flag("uncommitted");
        query.is_latest_only = self.flag("latest");
        if let Some(input) = self.optional("filter") {
            query.search_for(session, input).await;
        }
        Ok(query)
    }
}
