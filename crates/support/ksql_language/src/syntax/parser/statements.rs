//! Parses statements.

use super::Parser;
use crate::data::types::Field;
use crate::error::Result;
use crate::syntax::lexer::Token;
use crate::syntax::statement::{Assert, Create, CreateFunction, Kind, Setting, Settings, Show, Statement};

impl Parser {
    /// Parses one statement. `words` and `one_of` consume the keywords that they match, whereas `is_words` only looks.
    pub fn statement(&mut self) -> Result<Statement> {
        if self.is_words("SELECT") || self.is_words("WITH") {
            return Ok(Statement::Select(self.query()?));
        }
        if self.words("LIST") || self.words("SHOW") {
            return self.show().map(Statement::Show);
        }

        let start = self.offset();
        let Some(verb) = self.one_of(&[
            "CREATE",
            "DROP",
            "ALTER",
            "INSERT INTO",
            "DESCRIBE",
            "EXPLAIN",
            "PRINT",
            "TERMINATE",
            "PAUSE",
            "RESUME",
            "SET",
            "UNSET",
            "DEFINE",
            "UNDEFINE",
            "RUN SCRIPT",
            "ASSERT",
        ]) else {
            return Err(self.unexpected("a statement"));
        };

        match verb {
            "CREATE" => self.create(),
            "DROP" => self.drop(),
            "ALTER" => self.alter(),
            "INSERT INTO" => self.insert(),
            "DESCRIBE" => self.describe(),
            "EXPLAIN" => self.explain(),
            "PRINT" => self.print(),
            "TERMINATE" => self.query_id().map(Statement::Terminate),
            "PAUSE" => self.query_id().map(Statement::Pause),
            "RESUME" => self.query_id().map(Statement::Resume),
            "SET" => self.assignment().map(|(name, value)| Statement::Set { name, value }),
            "RUN SCRIPT" => self.string("the file's name in quotes").map(Statement::RunScript),
            "UNSET" => self.string("the property's name in quotes").map(Statement::Unset),
            "DEFINE" => {
                let name = self.variable()?;
                self.expect_symbol("=")?;
                Ok(Statement::Define { name, value: self.string("the value in quotes")? })
            }
            "UNDEFINE" => self.variable().map(Statement::Undefine),

            // The remaining verb is ASSERT.
            _ => self.assert().map_err(|error| error.at(start)),
        }
    }

    fn variable(&mut self) -> Result<String> {
        match self.advance() {
            Token::Word(name) | Token::Quoted(name) => Ok(name),
            _ => Err(self.unexpected("a variable")),
        }
    }

    fn assignment(&mut self) -> Result<(String, String)> {
        let name = self.string("the property's name in quotes")?;
        self.expect_symbol("=")?;
        Ok((name, self.string("its value in quotes")?))
    }

    fn query_id(&mut self) -> Result<Option<String>> {
        if self.words("ALL") { Ok(None) } else { self.name("the query's id, or ALL").map(Some) }
    }

    fn kind_of_source(&mut self) -> Result<Kind> {
        match self.one_of(&["STREAM", "TABLE"]) {
            Some("STREAM") => Ok(Kind::Stream),
            Some(_) => Ok(Kind::Table),
            None => Err(self.unexpected("STREAM or TABLE")),
        }
    }

    /// Parses what follows CREATE: a type, a function, a connector, a stream or a table.
    fn create(&mut self) -> Result<Statement> {
        if self.words("TYPE") {
            let if_not_exists = self.words("IF NOT EXISTS");
            let name = self.name("a name for the type")?;
            self.expect_words("AS")?;
            return Ok(Statement::CreateType { name, if_not_exists, kind: self.kind()? });
        }

        let or_replace = self.words("OR REPLACE");
        if self.words("FUNCTION") {
            return self.function(or_replace).map(Statement::CreateFunction);
        }

        if self.is_words("SOURCE CONNECTOR") || self.is_words("SINK CONNECTOR") {
            let is_source = self.words("SOURCE");

            // This skips CONNECTOR after a consumed SOURCE, or else both SINK and CONNECTOR.
            self.advance();
            if !is_source {
                self.advance();
            }
            let if_not_exists = self.words("IF NOT EXISTS");
            let name = self.name("a name for the connector")?;
            self.expect_words("WITH")?;
            let settings = self.settings()?;
            return Ok(Statement::CreateConnector { is_source, name, if_not_exists, settings });
        }

        // SOURCE before STREAM or TABLE is a modifier. `kind_of_source` reads which of the two is created.
        let is_source = self.words("SOURCE");
        let kind = self.kind_of_source()?;
        let if_not_exists = self.words("IF NOT EXISTS");
        let name = self.name("a name")?;
        let elements = if self.symbol("(") {
            let all = if self.is_symbol(")") { Vec::new() } else { self.list(Self::element)? };
            self.expect_symbol(")")?;
            all
        } else {
            Vec::new()
        };

        let settings = if self.words("WITH") { self.settings()? } else { Vec::new() };
        let query = if self.words("AS") { Some(self.query()?) } else { None };
        let create = Create { kind, name, or_replace, if_not_exists, is_source, elements, settings, query };
        Ok(Statement::Create(create))
    }

    /// Parses the rest of CREATE FUNCTION: `name(parameter TYPE, …) RETURNS TYPE RETURN expression`.
    fn function(&mut self, or_replace: bool) -> Result<CreateFunction> {
        let name = self.name("a name for the function")?.to_uppercase();
        self.expect_symbol("(")?;
        let parameter =
            |parser: &mut Self| Ok(Field { name: parser.name("a parameter")?, kind: parser.kind()? });
        let parameters = if self.is_symbol(")") { Vec::new() } else { self.list(parameter)? };
        self.expect_symbol(")")?;
        self.expect_words("RETURNS")?;
        let result = self.kind()?;
        self.expect_words("RETURN")?;
        Ok(CreateFunction { name, or_replace, parameters, result, body: self.expression()? })
    }

    /// Parses the properties of a WITH clause: `(name = value, …)`.
    fn settings(&mut self) -> Result<Settings> {
        self.expect_symbol("(")?;
        if self.symbol(")") {
            return Ok(Vec::new());
        }
        let all = self.list(|parser| {
            let name = match &parser.peek().token {
                Token::String(text) => {
                    let text = text.clone();
                    parser.advance();
                    text
                }
                _ => parser.name("a property")?,
            };
            parser.expect_symbol("=")?;
            Ok((name, parser.setting()?))
        })?;
        self.expect_symbol(")")?;
        Ok(all)
    }

    fn setting(&mut self) -> Result<Setting> {
        match self.peek().token.clone() {
            Token::String(text) => {
                self.advance();
                Ok(Setting::Text(text))
            }
            Token::Decimal(text) | Token::Float(text) => {
                self.advance();
                Ok(Setting::Text(text))
            }
            Token::Word(word) if word.eq_ignore_ascii_case("true") || word.eq_ignore_ascii_case("false") => {
                self.advance();
                Ok(Setting::Boolean(word.eq_ignore_ascii_case("true")))
            }
            _ => self.integer("a value").map(Setting::Number),
        }
    }

    fn drop(&mut self) -> Result<Statement> {
        if self.words("TYPE") {
            let if_exists = self.words("IF EXISTS");
            return Ok(Statement::DropType { name: self.name("a type")?, if_exists });
        }
        if self.words("FUNCTION") {
            let if_exists = self.words("IF EXISTS");
            return Ok(Statement::DropFunction { name: self.name("a function")?.to_uppercase(), if_exists });
        }
        if self.words("CONNECTOR") {
            let if_exists = self.words("IF EXISTS");
            return Ok(Statement::DropConnector { name: self.name("a connector")?, if_exists });
        }

        let kind = self.kind_of_source()?;
        let if_exists = self.words("IF EXISTS");
        let name = self.name("a stream or table")?;
        Ok(Statement::Drop { kind, name, if_exists, delete_topic: self.words("DELETE TOPIC") })
    }

    fn alter(&mut self) -> Result<Statement> {
        if self.words("SYSTEM") {
            let (name, value) = self.assignment()?;
            return Ok(Statement::AlterSystem { name, value });
        }
        if self.words("QUERY") {
            let id = self.name("the query's id")?;
            self.expect_words("OWNER TO")?;
            return Ok(Statement::AlterQuery {
                id,
                owner: self.string("a principal in quotes, such as 'User:alice'")?,
            });
        }

        let kind = self.kind_of_source()?;
        let name = self.name("a stream or table")?;
        let added = self.list(|parser| {
            parser.expect_words("ADD")?;
            parser.words("COLUMN");
            parser.element()
        })?;
        Ok(Statement::Alter { kind, name, added })
    }

    fn insert(&mut self) -> Result<Statement> {
        let target = self.name("a stream or table")?;
        let columns = if self.symbol("(") {
            let columns = self.list(|parser| parser.name("a column"))?;
            self.expect_symbol(")")?;
            columns
        } else {
            Vec::new()
        };

        if self.words("VALUES") {
            self.expect_symbol("(")?;
            let values = self.list(Self::expression)?;
            self.expect_symbol(")")?;
            return Ok(Statement::InsertValues { target, columns, values });
        }

        let settings = if self.is_words("WITH") && *self.peek_after(1) == Token::Symbol("(") {
            self.advance();
            self.settings()?
        } else {
            Vec::new()
        };
        Ok(Statement::InsertSelect { target, settings, query: self.query()? })
    }

    fn describe(&mut self) -> Result<Statement> {
        if self.words("FUNCTION") {
            return self.name("a function").map(Statement::DescribeFunction);
        }
        if self.words("CONNECTOR") {
            return self.name("a connector").map(Statement::DescribeConnector);
        }
        for (word, kind) in [("STREAMS", Kind::Stream), ("TABLES", Kind::Table)] {
            if self.words(word) {
                return Ok(Statement::DescribeAll { kind, extended: self.words("EXTENDED") });
            }
        }
        // The older syntax has EXTENDED before the name.
        let before = self.words("EXTENDED");
        let name = self.name("a stream or table")?;
        Ok(Statement::Describe { name, extended: self.words("EXTENDED") || before })
    }

    fn explain(&mut self) -> Result<Statement> {
        let is_name = matches!(self.peek().token, Token::Word(_) | Token::Quoted(_))
            && matches!(self.peek_after(1), Token::End | Token::Symbol(";"));
        if is_name {
            return self.name("a query").map(Statement::ExplainQuery);
        }
        Ok(Statement::Explain(Box::new(self.statement()?)))
    }

    fn print(&mut self) -> Result<Statement> {
        // Unlike other names, a topic's name keeps its case even without quotes.
        let topic = match self.advance() {
            Token::Word(name) | Token::Quoted(name) | Token::String(name) => name,
            _ => return Err(self.unexpected("a topic")),
        };
        let from_beginning = self.words("FROM BEGINNING");
        let interval =
            if self.words("INTERVAL") || self.words("SAMPLE") { self.integer("a number")? } else { 1 };
        let limit = if self.words("LIMIT") { Some(self.integer("a number of records")?) } else { None };
        Ok(Statement::Print { topic, from_beginning, interval: interval.max(1), limit })
    }

    /// Parses what follows SHOW or LIST. ALL has an effect only before TOPICS.
    fn show(&mut self) -> Result<Show> {
        let all = self.words("ALL");
        let found = self.one_of(&[
            "TOPICS",
            "STREAMS",
            "TABLES",
            "QUERIES",
            "PROPERTIES",
            "FUNCTIONS",
            "TYPES",
            "VARIABLES",
            "CONNECTOR PLUGINS",
            "SOURCE CONNECTORS",
            "SINK CONNECTORS",
            "CONNECTORS",
        ]);
        let Some(what) = found else {
            return Err(self.unexpected(
                "STREAMS, TABLES, TOPICS, QUERIES, FUNCTIONS, PROPERTIES, TYPES, VARIABLES or CONNECTORS",
            ));
        };

        let mut extended = || self.words("EXTENDED");
        Ok(match what {
            "TOPICS" => Show::Topics { all, extended: extended() },
            "STREAMS" => Show::Streams { extended: extended() },
            "TABLES" => Show::Tables { extended: extended() },
            "QUERIES" => Show::Queries { extended: extended() },
            "PROPERTIES" => Show::Properties,
            "FUNCTIONS" => Show::Functions,
            "TYPES" => Show::Types,
            "VARIABLES" => Show::Variables,
            "CONNECTOR PLUGINS" => Show::ConnectorPlugins,
            "SOURCE CONNECTORS" => Show::Connectors(Some("source")),
            "SINK CONNECTORS" => Show::Connectors(Some("sink")),
            _ => Show::Connectors(None),
        })
    }

    fn assert(&mut self) -> Result<Statement> {
        let exists = !self.words("NOT EXISTS");
        let what = if self.words("TOPIC") {
            let topic = match self.advance() {
                Token::Word(name) | Token::Quoted(name) | Token::String(name) => name,
                _ => return Err(self.unexpected("a topic")),
            };
            let settings = if self.words("WITH") { self.settings()? } else { Vec::new() };
            Assert::Topic { topic, settings }
        } else {
            self.expect_words("SCHEMA")?;
            let subject = if self.words("SUBJECT") {
                match self.advance() {
                    Token::Word(name) | Token::Quoted(name) | Token::String(name) => Some(name),
                    _ => return Err(self.unexpected("a subject")),
                }
            } else {
                None
            };
            let id = if self.words("ID") { Some(self.integer("a schema's id")?) } else { None };
            if subject.is_none() && id.is_none() {
                return Err(self.unexpected("SUBJECT or ID"));
            }
            Assert::Schema { subject, id }
        };

        let timeout = if self.words("TIMEOUT") { Some(self.duration()?) } else { None };
        Ok(Statement::Assert { what, exists, timeout })
    }
}
