//! `ottla sql`: the interactive prompt, and running statements from scripts.
//!
//! ```text
//! ottla sql [URL]                     asks for statements; without a server one is started, with a node if need be
//! ottla sql --execute 'SHOW TABLES;'  runs them and ends; also --file FILE, --output JSON, --define name=value
//! ```
//! Statements are parsed locally first, so that syntax errors are reported before anything is sent. A statement that
//! may be standard SQL is left for the server to parse.

/// Like `println!`, but a closed pipe ends the process quietly, with the status that SIGPIPE gives.
macro_rules! outln {
    ($($argument:tt)*) => {{
        use std::io::Write as _;
        if let Err(error) = writeln!(std::io::stdout(), $($argument)*) {
            if error.kind() == std::io::ErrorKind::BrokenPipe {
                std::process::exit(141);
            }
            eprintln!("cannot write to standard output: {error}");
            std::process::exit(1);
        }
    }};
}

mod editor;
mod entities;
pub(crate) mod export;
mod shop;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal as _, Write as _};

use serde_json::{Value as Json, json};

use crate::error::{Error, Result};
use crate::http_client::Address;
use crate::script::{Dialect, Effect, split_in};
use crate::syntax::parser::{Parsed, statements};
use crate::syntax::statement::{Show, Statement};
use crate::syntax::variables::substitute;
use export::{Export, Output};
pub use shop::{shop, shop_until};

/// What the command line asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arguments {
    /// The server's URL; `None` to find or start a local one.
    pub server: Option<String>,
    execute: Option<String>,
    output: Output,
    dialect: Option<Dialect>,
    variables: BTreeMap<String, String>,
}

/// Printed by `ottla sql --help`.
pub const USAGE: &str = "\
ottla sql [URL]                    open an interactive prompt; if no server is running, start one on http://127.0.0.1:8088
ottla sql --execute 'STATEMENTS'   run the statements and exit
ottla sql --file FILE              run the statements in a file and exit
    --dialect ksql | standard      force the language of queries; by default it is ksqlDB's, or standard SQL if only that can run one
    --output FORMAT                TABULAR (default) or JSON; CSV, RAW-CSV or PARQUET for the rows of one query
    --user NAME --password TEXT    log in to the server at URL
    --profile NAME, --sql-url URL  choose the server as other commands do
    --define NAME=VALUE            set a variable, ${NAME} in statements";

formats::message_error! {
    /// Arguments that `ottla sql` does not accept.
    pub struct UsageError;
}

impl Arguments {
    /// Parses the arguments after `ottla sql`.
    ///
    /// # Errors
    /// A usage error to print.
    pub fn parse(arguments: &[String]) -> std::result::Result<Self, UsageError> {
        let mut parsed = Self::default();
        let mut login = [None, None];
        let mut rest = arguments.iter();
        while let Some(argument) = rest.next() {
            let mut value = || rest.next().cloned().ok_or_else(|| format!("{argument} needs a value"));
            match argument.as_str() {
                "-e" | "--execute" => parsed.execute = Some(value()?),
                "-f" | "--file" => {
                    let file = value()?;
                    let text = read_text(&file).map_err(|error| format!("{file}: {error}"))?;
                    parsed.execute = Some(text);
                }
                "-u" | "--user" => login[0] = Some(value()?),
                "-p" | "--password" => login[1] = Some(value()?),
                "--output" => {
                    parsed.output = Output::parse(&value()?)
                        .ok_or("--output is TABULAR, JSON, CSV, RAW-CSV or PARQUET")?
                }
                "--dialect" => parsed.dialect = Some(value()?.parse().map_err(|error: Error| error.message)?),
                "-d" | "--define" => {
                    let pair = value()?;
                    let (name, value) = pair.split_once('=').ok_or("--define wants NAME=VALUE")?;
                    parsed.variables.insert(name.to_owned(), value.to_owned());
                }
                flag if flag.starts_with('-') => {
                    return Err(UsageError::new(format!("unknown option '{flag}' of ottla sql\n\n{USAGE}")));
                }
                url if parsed.server.is_none() => parsed.server = Some(url.to_owned()),
                extra => return Err(UsageError::new(format!("unexpected argument '{extra}'\n\n{USAGE}"))),
            }
        }

        if parsed.output.is_file() && parsed.execute.is_none() {
            return Err(UsageError::new("--output CSV and PARQUET need --execute or --file"));
        }

        // The user and the password become part of the URL: `http://user:password@host`.
        match (login.map(|part| part.as_deref().map(http_server::encode_segment)), &mut parsed.server) {
            ([None, None], _) => {}
            ([Some(user), Some(password)], Some(url)) => {
                url.insert_str(url.find("://").map_or(0, |at| at + 3), &format!("{user}:{password}@"))
            }
            _ => return Err(UsageError::new("--user needs --password and the server's URL")),
        }
        Ok(parsed)
    }
}

/// Reads a text file in UTF-8, or in UTF-16 with a byte-order mark.
fn read_text(file: &str) -> std::io::Result<String> {
    Ok(base::text::decode(&std::fs::read(file)?)?)
}

/// The session's state.
struct Prompt {
    server: Address,
    is_interactive: bool,
    output: Output,
    /// The dialect of queries. With `None`, the dialect is chosen for each query.
    dialect: Option<Dialect>,
    properties: BTreeMap<String, String>,
    variables: BTreeMap<String, String>,
    /// Whether a query has written its rows as CSV or Parquet. The output can hold only one result.
    has_exported: bool,
    /// The warnings that were already printed. The server repeats its warnings about properties in each response.
    shown_warnings: BTreeSet<String>,
    /// The stack of nested `run script` files.
    scripts: Vec<String>,
}

/// Runs the prompt against the server at `url`, until the user exits or all statements have run. Returns false if the
/// prompt could not run, or if a statement of `--execute` or `--file` failed.
pub async fn run(arguments: Arguments, url: &str) -> bool {
    let server = match Address::parse(url) {
        Ok(server) => server,
        Err(why) => {
            eprintln!("{why}");
            return false;
        }
    };

    if arguments.output == Output::Parquet && std::io::stdout().is_terminal() {
        eprintln!("Parquet is binary: redirect standard output to a file.");
        return false;
    }

    let mut prompt = Prompt {
        server,
        is_interactive: arguments.execute.is_none(),
        output: arguments.output,
        dialect: arguments.dialect,
        has_exported: false,
        properties: BTreeMap::new(),
        variables: arguments.variables,
        shown_warnings: BTreeSet::new(),
        scripts: Vec::new(),
    };
    if let Some(text) = arguments.execute {
        return prompt.run_text(&text).await;
    }

    prompt.greet().await;
    let mut editor = match editor::Editor::open(prompt.names().await) {
        Ok(editor) => editor,
        Err(why) => {
            eprintln!("{why}");
            return false;
        }
    };

    loop {
        // The editor blocks on its own thread, so that an embedded server keeps running.
        let reading = tokio::task::spawn_blocking(move || {
            let line = editor.line();
            (editor, line)
        });
        let Ok((returned_editor, line)) = reading.await else { return false };
        editor = returned_editor;
        let line = match line {
            Ok(Some(line)) => line,
            Ok(None) => return true,
            Err(error) => {
                eprintln!(
                    "The rest of the input was not run: {error}. Save a script as UTF-8, and pass it with --file."
                );
                return false;
            }
        };

        match line.trim().trim_end_matches(';').to_lowercase().as_str() {
            "" => continue,
            "exit" | "quit" => return true,
            "help" => outln!("{HELP}"),

            // These escape sequences clear the screen and move the cursor to its top.
            "clear" => print!("\x1b[2J\x1b[H"),
            "version" => outln!("{}", env!("CARGO_PKG_VERSION")),
            "output json" => prompt.output = Output::Json,
            "output tabular" | "output" => prompt.output = Output::Tabular,
            "dialect any" => prompt.dialect = None,
            command if let Some(name) = command.strip_prefix("dialect ") => match name.trim().parse() {
                Ok(dialect) => prompt.dialect = Some(dialect),
                Err(error) => outln!("{error}"),
            },
            "server" => outln!("{}", prompt.server),
            command if command.starts_with("run script ") => {
                // The file name is taken from the original line, because `command` is in lower case.
                let file = line.trim()["run script ".len()..].trim_matches([' ', ';', '\'', '"']);
                prompt.run_text(&format!("RUN SCRIPT '{}';", file.replace('\'', "''"))).await;
            }

            // `run_text` prints its own errors, and the prompt continues after them.
            _ => drop(prompt.run_text(&line).await),
        }

        // The statement may have created or dropped names that the editor completes.
        editor.learn(prompt.names().await);
    }
}

const QUERY_STREAM: &str = "/query-stream?warnings=true";
const ONE_QUERY: &str = "--output CSV and PARQUET write the rows of one SELECT.";

const HELP: &str = "\
Statements end with a semicolon. To get started:
  SHOW TOPICS;                                   list topics
  PRINT 'topic' FROM BEGINNING LIMIT 5;          show a topic's records
  CREATE STREAM s (id INT KEY, name STRING) WITH (KAFKA_TOPIC='topic', VALUE_FORMAT='JSON', PARTITIONS=1);
  SELECT * FROM s EMIT CHANGES;                  stream new rows until Ctrl-C
  SET 'auto.offset.reset' = 'earliest';          read from the earliest offset
Prompt commands: help, run script FILE, dialect ksql | standard | any, output json | tabular, server, clear, version, exit";

impl Prompt {
    /// Prints the server and its cluster, and the stored statements that the server has set aside.
    async fn greet(&self) {
        match self.server.get("/info").await {
            Ok(info) => {
                let info = &info["KsqlServerInfo"];
                outln!(
                    "SQL on {}, cluster {}. Type `help` for help.",
                    self.server,
                    info["kafkaClusterId"].as_str().unwrap_or("?")
                );
            }
            Err(why) => outln!("{why}"),
        }

        if let Ok(health) = self.server.get("/healthcheck").await {
            for entry in
                health["details"]["commandRunner"]["statementsSetAside"].as_array().into_iter().flatten()
            {
                outln!(
                    "set aside: {} ({})",
                    entry["statement"].as_str().unwrap_or("?"),
                    entry["reason"].as_str().unwrap_or("?")
                );
            }
        }
    }

    /// Fetches the names of streams, tables and columns, for completion.
    async fn names(&self) -> Vec<String> {
        let mut names = Vec::new();
        let body = json!({"ksql": "DESCRIBE STREAMS; DESCRIBE TABLES;"});
        let Ok((200, answer)) = self.server.post("/ksql", &body).await else { return names };

        let entities = answer.as_array().into_iter().flatten();
        for source in entities.flat_map(|entity| entity["sourceDescriptions"].as_array()).flatten() {
            names.extend(source["name"].as_str().map(str::to_owned));
            let fields = source["fields"].as_array().into_iter().flatten();
            names.extend(fields.filter_map(|field| field["name"].as_str().map(str::to_owned)));
        }

        names.sort();
        names.dedup();
        names
    }

    async fn run_script(&mut self, file: &str) -> Result<()> {
        if self.scripts.iter().any(|running| running == file) {
            return Err(Error::statement(format!("{file} runs itself")));
        }
        let text = read_text(file).map_err(|error| Error::statement(format!("{file}: {error}")))?;

        self.scripts.push(file.to_owned());
        let succeeded = Box::pin(self.run_text(&text)).await;
        self.scripts.pop();
        if succeeded { Ok(()) } else { Err(Error::statement(format!("{file} ends here"))) }
    }

    /// Runs the statements of a text until one fails, and prints its error. Returns whether all succeeded.
    async fn run_text(&mut self, text: &str) -> bool {
        let outcome = self.run_statements(text).await;
        outcome.inspect_err(|error| self.say(&error.message)).is_ok()
    }

    /// Prints a message where it cannot end up in an exported file.
    fn say(&self, message: &str) {
        let message = table::escaped(message);
        if self.output.is_file() { eprintln!("{message}") } else { outln!("{message}") }
    }

    async fn run_statements(&mut self, text: &str) -> Result<()> {
        let sql = substitute(text, &self.variables)?;
        let all = split_in(self.dialect, &sql).map_err(|error| Error::statement(error.explain(&sql)))?;
        for (text, effect) in all {
            match effect {
                Effect::StandardChange | Effect::StandardDestroy => self.run_standard_change(&text).await?,
                Effect::StandardQuery => {
                    let request = json!({"sql": text, "properties": self.properties});
                    self.print_rows(
                        "/standard-query",
                        request,
                        crate::syntax::standard::is_subscription(&text),
                    )
                    .await?
                }
                Effect::Query if statements(&text).is_err() => {
                    self.print_rows(QUERY_STREAM, self.query_request(&text), false).await?
                }
                _ => {
                    for Parsed { statement, .. } in statements(&text)? {
                        self.run_statement(&statement, &text).await?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Runs one statement of ksqlDB's dialect. Statements about properties and variables are handled without the
    /// server.
    async fn run_statement(&mut self, statement: &Statement, text: &str) -> Result<()> {
        match statement {
            Statement::Set { name, value } => {
                let warning = crate::settings::property_validation::session(name, value)?;
                self.properties.insert(name.clone(), value.clone());

                // The server repeats this warning in each response, so it is marked as shown.
                self.shown_warnings.extend(warning.clone());
                self.say(&warning.unwrap_or_else(|| format!("'{name}' is '{value}' from now on.")));
            }
            Statement::Unset(name) => drop(self.properties.remove(name)),
            Statement::Define { name, value } => drop(self.variables.insert(name.clone(), value.clone())),
            Statement::Undefine(name) => drop(self.variables.remove(name)),
            Statement::Show(_) | Statement::Print { .. } if self.output.is_file() => {
                return Err(Error::statement(ONE_QUERY));
            }
            Statement::Show(Show::Variables) => {
                let rows = self
                    .variables
                    .iter()
                    .map(|(name, value)| vec![name.clone(), value.clone()])
                    .collect::<Vec<_>>();
                table::print(&["Variable", "Value"], &rows);
            }
            Statement::RunScript(file) => self.run_script(file).await?,
            Statement::Select(query) => {
                self.print_rows(QUERY_STREAM, self.query_request(text), query.emit.is_some()).await?
            }
            Statement::Print { .. } => self.print_topic(text).await?,
            _ => self.send_statement(text).await?,
        }
        Ok(())
    }

    /// Sends a statement that returns no rows to the server, and prints the response.
    async fn send_statement(&mut self, text: &str) -> Result<()> {
        let mut body =
            json!({"ksql": text, "streamsProperties": self.properties, "sessionVariables": self.variables});
        if self.dialect != Some(Dialect::Ksql) {
            body["dialect"] = "any".into();
        }
        let (status, answer) = self.server.post("/ksql", &body).await?;
        if status != 200 {
            return Err(refused(&answer));
        }

        let warnings = answer[0]["warnings"].as_array().into_iter().flatten();
        for warning in warnings.filter_map(|warning| warning["message"].as_str()) {
            if self.shown_warnings.insert(warning.to_owned()) {
                eprintln!("{warning}");
            }
        }

        if self.output.is_file() {
            let message = answer[0]["commandStatus"]["message"].as_str();
            self.say(&message.map_or_else(|| answer.to_string(), str::to_owned));
        } else if self.output == Output::Json {
            outln!("{}", serde_json::to_string_pretty(&answer).unwrap_or_default());
        } else {
            answer.as_array().into_iter().flatten().for_each(entities::print);
        }
        Ok(())
    }

    /// Runs a statement of standard SQL that changes a view, a schema or a table. Ctrl-C only stops waiting for the
    /// response.
    async fn run_standard_change(&self, text: &str) -> Result<()> {
        let request = json!({"sql": text, "properties": self.properties});
        let mut answer = tokio::select! {
            answer = self.server.stream("/standard-query", &request) => answer?,
            _ = tokio::signal::ctrl_c(), if self.is_interactive => return Err(Error::statement("No longer waiting.")),
        };

        while let Some(line) = answer.line().await? {
            let json: Json = serde_json::from_str(&line).map_err(|error| Error::server(error.to_string()))?;
            if json["error_code"].is_number() {
                return Err(refused(&json));
            } else if let Some(warning) = json["warning"].as_str() {
                eprintln!("{}", table::escaped(warning));
            } else if self.output == Output::Json {
                outln!("{line}");
            } else if let Some(tag) = json[0].as_str() {
                self.say(tag);
            }
        }
        Ok(())
    }

    fn query_request(&self, text: &str) -> Json {
        let mut request =
            json!({"sql": text, "properties": self.properties, "sessionVariables": self.variables});
        if self.dialect.is_none() {
            request["dialect"] = "any".into();
        }
        request
    }

    /// Sends a query's `request` to the REST endpoint `path`, and prints the rows as they arrive. Ctrl-C ends a push
    /// query, and at the interactive prompt any query.
    async fn print_rows(&mut self, path: &str, request: Json, is_push_query: bool) -> Result<()> {
        // A file format, such as CSV or Parquet, can hold the result of only one query.
        if self.output.is_file() && std::mem::replace(&mut self.has_exported, true) {
            return Err(Error::statement(ONE_QUERY));
        }

        let mut answer = self.server.stream(path, &request).await?;
        let mut export: Option<Export> = None;
        let mut live: Option<table::Live> = None;
        let mut count = 0_u64;
        let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
        loop {
            let line = tokio::select! {
                line = answer.line() => line?,
                _ = &mut interrupted, if is_push_query || self.is_interactive => None,
            };
            let Some(line) = line else { break };

            // After the header, a line that is a JSON array is a row.
            if let Some(export) = export.as_mut().filter(|_| line.starts_with('[')) {
                export.row(&line)?;
                continue;
            }
            if let (Ok(row), Some(live)) = (table::cells(&line), &mut live) {
                live.row(row);
                count += 1;
                continue;
            }

            // Any other line is an error, a warning or the header. With JSON output, the rows also pass through here.
            let json: Json = serde_json::from_str(&line).map_err(|error| Error::server(error.to_string()))?;
            if json["error_code"].is_number() {
                return Err(refused(&json));
            }
            if let Some(warning) = json["warning"].as_str() {
                eprintln!("{}", table::escaped(warning));
                continue;
            }
            match self.output {
                Output::Json => outln!("{line}"),
                Output::Tabular => live = Some(table::Live::new(&json, is_push_query)),
                output => export = Some(Export::start(output, &json)?),
            }
        }

        export.map_or(Ok(()), Export::finish)?;
        if let Some(mut live) = live {
            live.flush();
            outln!("{count} {}", if count == 1 { "row" } else { "rows" });
        }
        Ok(())
    }

    /// Prints the output of a PRINT statement.
    async fn print_topic(&self, text: &str) -> Result<()> {
        let mut answer = self.server.stream("/query-stream", &self.query_request(text)).await?;
        let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
        loop {
            let line = tokio::select! {
                line = answer.line() => line?,
                _ = &mut interrupted => None,
            };
            let Some(line) = line else { return Ok(()) };
            outln!("{}", table::escaped(&line));
            let _ = std::io::stdout().flush();
        }
    }
}

fn refused(answer: &Json) -> Error {
    Error::server(answer["message"].as_str().map_or_else(|| answer.to_string(), str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_read() {
        let parse = |line: &str| Arguments::parse(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        let parsed = parse("http://a:1 --output JSON -d x=1 --execute SHOW").unwrap();
        assert_eq!(
            (parsed.server.as_deref(), parsed.execute.as_deref(), parsed.output),
            (Some("http://a:1"), Some("SHOW"), Output::Json)
        );
        assert_eq!(parsed.variables["x"], "1");
        assert!(parse("--nonsense").is_err());
        assert!(parse("--define x").is_err());
    }

    #[test]
    fn files_are_read_however_they_were_saved() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("all.sql");
        let text = "SELECT 'größe';";
        let utf16 = [0xfeff].into_iter().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        for bytes in [text.into(), format!("\u{feff}{text}").into_bytes(), utf16] {
            std::fs::write(&file, bytes).unwrap();
            let arguments = ["--file".to_owned(), file.display().to_string()];
            assert_eq!(Arguments::parse(&arguments).unwrap().execute.as_deref(), Some(text));
        }
    }

    #[test]
    fn a_file_with_one_latin_1_byte_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("all.sql");
        std::fs::write(&file, b"SELECT 'Z\xc3\xbcrich';\n-- M\xfcller\n").unwrap();

        let arguments = ["--file".to_owned(), file.display().to_string()];
        let Err(error) = Arguments::parse(&arguments) else { panic!("the file is accepted") };
        assert_eq!(
            error.to_string(),
            format!("{}: line 2 is not valid UTF-8; save the file as UTF-8", file.display())
        );
    }
}
