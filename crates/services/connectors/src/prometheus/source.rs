//! The source connector and its task.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use connect::config::{Config, ConfigKey, Properties, Type, Validation, Validator};
use connect::{
    ConnectRecord, Connector, Error, InputProblem, OffsetMap, Plugin, Result, Schema, SchemaAndValue,
    SchemaRef, SourceRecord, SourceTask, SourceTaskContext, Struct, Tasks, Value, async_trait,
};
use formats::regex::Regex;
use http_server::{Client, Url};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::common::config_keys::key;

const RESPONSE_MAX: usize = 128 << 20;

const KEYS: &[ConfigKey] = &[
    key("urls", Type::List, "The endpoints to scrape, such as http://host:9100/metrics."),
    key("topic", Type::String, "The topic to write to.").default("metrics").validator(Validator::NonEmpty),
    key("scrape.interval.ms", Type::Long, "Interval between the scrapes of an endpoint.")
        .default("15000")
        .validator(Validator::Between(1, 86_400_000)),
    key("scrape.timeout.ms", Type::Long, "Timeout of a scrape.")
        .default("10000")
        .validator(Validator::AtLeast(1)),
    key("metrics.include", Type::String, "A regular expression for the whole names of the metrics to keep.")
        .default(".*")
        .validator(Validator::Check(|pattern| whole(pattern).map(drop))),
    key("authorization", Type::Password, "The value of the Authorization header, such as Bearer TOKEN.")
        .null(),
    key("ssl.*", Type::Password, "Kafka's ssl.* settings, such as ssl.truststore.location.").null(),
];

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "ottla.PrometheusSourceConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(PrometheusSource),
    tasks: Tasks::Source(|| Box::<ScrapeTask>::default()),
};

static SERIES: LazyLock<SchemaRef> = LazyLock::new(|| Schema::string().into());
static SAMPLE: LazyLock<SchemaRef> = LazyLock::new(|| {
    let fields = [
        ("name", Schema::string()),
        ("labels", Schema::map(Schema::string(), Schema::string())),
        ("ts", Schema::int64()),
        ("value", Schema::float64()),
    ];
    Schema::structure(fields).named("ottla.prometheus.Sample").into()
});

fn whole(pattern: &str) -> std::result::Result<Regex, String> {
    Regex::new(&format!("^(?:{pattern})$")).map_err(|error| error.to_string())
}

fn urls(config: &Config) -> Result<Vec<Url>> {
    let urls = config
        .list("urls")
        .iter()
        .map(|url| Url::parse(url).ok().filter(|url| ["http", "https"].contains(&url.scheme())));
    urls.collect::<Option<Vec<_>>>()
        .filter(|urls| !urls.is_empty())
        .ok_or_else(|| Error::config("urls must list URLs that begin with http:// or https://"))
}

struct PrometheusSource;

#[async_trait]
impl Connector for PrometheusSource {
    async fn validate(&self, validation: &mut Validation) {
        if let Ok(Err(error)) = Config::parse(&[KEYS], validation.properties()).as_ref().map(urls) {
            validation.error("urls", error.to_string());
        }
    }

    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        let urls = config.list("urls");
        let mut configs = Vec::new();
        for share in urls.chunks(urls.len().div_ceil(tasks_max).max(1)) {
            let mut properties = config.originals().clone();
            properties.insert("urls".to_owned(), share.join(","));
            configs.push(properties);
        }
        Ok(configs)
    }

    fn keep_abandoned_topics(&self, config: &Config, _tasks: &[Properties], topics: &mut BTreeSet<String>) {
        topics.remove(config.string("topic"));
    }
}

#[derive(Debug, PartialEq)]
struct Sample {
    name: String,
    labels: Vec<(String, String)>,
    value: f64,
    timestamp: Option<i64>,
}

/// Splits a quoted string off the start of a text.
fn quoted(text: &str) -> Option<(String, &str)> {
    let (mut value, mut letters) = (String::new(), text.strip_prefix('"')?.chars());
    loop {
        match letters.next()? {
            '"' => return Some((value, letters.as_str().trim_start())),
            '\\' => value.push(letters.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })?),
            letter => value.push(letter),
        }
    }
}

fn is_plain(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_' || letter == ':'
}

/// Formats a name for the key of a series. The name is quoted unless it is plain, so that different series have
/// different keys.
fn series_name(name: &str) -> String {
    if name.chars().all(is_plain) { name.to_owned() } else { format!("{name:?}") }
}

/// Parses `name{label="value",…} value [timestamp]`, or `{"name","label"="value",…} …` with quoted names. Returns
/// `None` for a malformed line. `is_open_metrics` tells the unit of the timestamp.
fn parse(line: &str, is_open_metrics: bool) -> Option<Sample> {
    let (name, rest) = line.split_at(line.find(|letter| !is_plain(letter))?);
    let (mut name, mut labels, mut rest) = (name.to_owned(), Vec::new(), rest.trim_start());

    if let Some(inner) = rest.strip_prefix('{') {
        rest = inner.trim_start();
        while !rest.starts_with('}') {
            let (label, after) = quoted(rest).or_else(|| {
                let (label, after) = rest.split_at(rest.find('=')?);
                Some((label.trim().to_owned(), after))
            })?;
            rest = match after.strip_prefix('=') {
                Some(after) => {
                    let (value, after) = quoted(after.trim_start())?;
                    labels.push((label, value));
                    after
                }
                None if name.is_empty() => {
                    name = label;
                    after
                }
                None => return None,
            }
            .trim_start_matches([',', ' ']);
        }
        rest = &rest[1..];
    }

    // An exemplar follows a `#`. OpenMetrics has timestamps in seconds, and the older format in whole milliseconds, so
    // a timestamp with a fraction is in seconds in either case.
    let mut words = rest.split('#').next()?.split_whitespace();
    let value = words.next()?.parse().ok()?;
    let millis = |time: &str| {
        let factor = if is_open_metrics || time.contains('.') { 1000.0 } else { 1.0 };
        Some((time.parse::<f64>().ok()? * factor).round() as i64)
    };
    let timestamp = match words.next() {
        Some(time) => Some(millis(time)?),
        None => None,
    };
    (words.next().is_none() && !name.is_empty()).then_some(Sample { name, labels, value, timestamp })
}

/// Parses all samples of a response, in Prometheus's text format or in OpenMetrics.
fn parse_response(body: &[u8]) -> Result<Vec<Sample>> {
    let text = String::from_utf8_lossy(body);
    let is_open_metrics = text.trim_end().ends_with("\n# EOF");
    let lines =
        (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|(number, line)| {
            parse(line, is_open_metrics)
                .ok_or_else(|| Error::data(format!("line {number} is not a sample: {line:.100}")))
        })
        .collect()
}

/// The index of an endpoint, the time of its scrape, and the samples.
type Scraped = (usize, i64, Result<Vec<Sample>>);

#[derive(Default)]
struct ScrapeTask {
    config: Config,
    client: Option<(Client, Regex)>,
    /// The endpoints, each with the time of its next scrape and the error of its last scrape.
    targets: Vec<(Url, Instant, Option<Error>)>,
    scrapes: JoinSet<Scraped>,
}

impl ScrapeTask {
    /// Reports the endpoints that cannot be scraped. The `up` samples still flow, so nothing else would show the
    /// problem. The message has only a URL's origin and path, because the rest may hold a password.
    fn report_failing_targets(&self) {
        let mut failing = self.targets.iter().filter_map(|(url, _, error)| Some((url, error.as_ref()?)));
        let cause = failing.next().map(|(url, error)| {
            let others = match failing.count() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            format!("cannot scrape {}{}{others}: {error}", url.origin().ascii_serialization(), url.path())
        });
        self.config.warnings().set_input_problem(InputProblem::Unreadable, cause);
    }

    /// Spawns the next scrape of an endpoint, which waits until it is due.
    fn schedule(&mut self, index: usize) {
        let (Some((client, _)), (url, due, _)) = (&self.client, &self.targets[index]) else { return };
        let mut request = client
            .get(url.clone())
            .header("accept", "text/plain;version=0.0.4")
            .timeout(self.config.millis("scrape.timeout.ms"));
        if let Some(value) = self.config.optional("authorization") {
            request = request.header("authorization", value);
        }

        let (response, due) = (crate::common::http::fetch_redirected(request, RESPONSE_MAX), *due);
        self.scrapes.spawn(async move {
            tokio::time::sleep_until(due).await;
            let time = jiff::Timestamp::now().as_millisecond();
            let samples = response.await.and_then(|(status, body)| {
                if !status.is_success() {
                    return Err(Error::retriable(format!("the endpoint responds {status}")));
                }
                parse_response(&body)
            });
            (index, time, samples)
        });
    }
}

#[async_trait]
impl SourceTask for ScrapeTask {
    async fn start(&mut self, _context: SourceTaskContext, config: &Config) -> Result<()> {
        let stores: Properties =
            config.originals().clone().into_iter().filter(|(name, _)| name.starts_with("ssl.")).collect();
        let client = if stores.is_empty() {
            http_server::client()
        } else {
            http_server::client_with(crate::common::tls::with_stores(stores)?)
        };
        let include = whole(config.string("metrics.include")).map_err(Error::config)?;
        self.config = config.clone();
        self.client = Some((client, include));

        self.targets = urls(config)?.into_iter().map(|url| (url, Instant::now(), None)).collect();
        for index in 0..self.targets.len() {
            self.schedule(index);
        }
        Ok(())
    }

    /// Returns the samples of the next scrape that ends within half a second, and schedules that endpoint's next
    /// scrape.
    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let Ok(scraped) = tokio::time::timeout(Duration::from_millis(500), self.scrapes.join_next()).await
        else {
            return Ok(Vec::new());
        };
        let (Some(Ok((index, time, samples))), Some((_, include))) = (scraped, &self.client) else {
            return Err(Error::fatal("a scrape was aborted"));
        };

        let (url, due, last_error) = &mut self.targets[index];
        let instance =
            format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or(0));

        // Scrapes keep their rhythm, but after a slow one the missed scrapes are not made up for.
        *due = (*due + self.config.millis("scrape.interval.ms")).max(Instant::now());
        if let Some(error) = samples.as_ref().err().filter(|error| last_error.as_ref() != Some(error)) {
            tracing::warn!("cannot scrape {instance}{}: {error}", url.path());
        }
        *last_error = samples.as_ref().err().cloned();

        // As in Prometheus, the sample `up` is 1 if the scrape has succeeded, and otherwise 0. A failed scrape has
        // only this sample.
        let up = Sample {
            name: "up".to_owned(),
            labels: Vec::new(),
            value: samples.is_ok().into(),
            timestamp: None,
        };
        let topic: Arc<str> = self.config.string("topic").into();
        let partition = Arc::new(OffsetMap::new());
        let mut records = Vec::new();
        for Sample { name, mut labels, value, timestamp } in
            samples.into_iter().flatten().filter(|sample| include.is_match(&sample.name)).chain([up])
        {
            // As in Prometheus, a label `instance` of the endpoint itself becomes `exported_instance`.
            for (label, _) in labels.iter_mut().filter(|(label, _)| label == "instance") {
                label.insert_str(0, "exported_");
            }
            labels.push(("instance".to_owned(), instance.clone()));
            labels.sort_unstable();
            let pairs: Vec<_> =
                labels.iter().map(|(label, value)| format!("{}={value:?}", series_name(label))).collect();
            let series = format!("{}{{{}}}", series_name(&name), pairs.join(","));

            let sample = Struct::of(
                SAMPLE.clone(),
                vec![name.into(), Value::map(labels), timestamp.unwrap_or(time).into(), value.into()],
            )?;
            let record = ConnectRecord {
                key: SchemaAndValue::new(SERIES.clone(), series),
                timestamp: Some(time),
                ..ConnectRecord::new(topic.clone(), sample.into())
            };
            records.push(SourceRecord {
                record,
                source_partition: partition.clone(),
                source_offset: Some(OffsetMap::new()),
            });
        }

        self.report_failing_targets();
        self.schedule(index);
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::testing::{http_server, polled, source};

    #[tokio::test]
    async fn redirects_are_followed_within_the_server() {
        let (other, foreign) = http_server(|_, _| (200, "foreign 1".to_owned())).await;
        let mut responses = vec![(302, other), (200, "a 1".to_owned()), (307, "metrics/".to_owned())];
        let (url, requests) = http_server(move |_, _| responses.pop().unwrap_or((500, String::new()))).await;
        let settings = [
            ("urls", &*format!("{url}/metrics")),
            ("scrape.interval.ms", "1"),
            ("scrape.timeout.ms", "120000"),
        ];
        let records =
            polled(&mut *source(&PLUGIN, &SourceTaskContext::default(), &settings).await.unwrap(), 3)
                .await
                .unwrap();
        let sample = |record: &SourceRecord| {
            ["name", "value"].map(|name| record.record.value.value.field(name).unwrap().to_string()).join(" ")
        };
        assert_eq!(records[..3].iter().map(sample).collect::<Vec<_>>(), ["a 1.0", "up 1.0", "up 0.0"]);
        assert!(requests.lock()[1].0 == "GET /metrics/" && foreign.lock().is_empty());
    }

    #[tokio::test]
    async fn names_may_be_quoted() {
        let page =
            "{\"my.metric\",a=\"b\"} 2\nok_total{\"a.b\"=\"c\"} 1\n{ \"x=\\\"}\" = \"y\", \"größe\" } 3\n";
        let (url, _) = http_server(move |_, _| (200, page.to_owned())).await;
        let settings = [("urls", &*url), ("scrape.timeout.ms", "120000")];
        let mut task = source(&PLUGIN, &SourceTaskContext::default(), &settings).await.unwrap();
        let show = |record: &SourceRecord| {
            let [name, labels] =
                ["name", "labels"].map(|name| record.record.value.value.field(name).unwrap());
            format!("{name} {labels}").replace(&url[7..], "here")
        };
        assert_eq!(
            polled(&mut *task, 1).await.unwrap().iter().map(show).collect::<Vec<_>>(),
            [
                "my.metric {a=b, instance=here}",
                "ok_total {a.b=c, instance=here}",
                "größe {instance=here, x=\"}=y}",
                "up {instance=here}"
            ]
        );
        for line in ["{a=\"b\"} 1", "a{\"b\"} 1", "{\"a\",\"b\"} 1", "{\"a} 1", "{} 1"] {
            assert_eq!(parse(line, false), None, "{line}");
        }
    }

    #[tokio::test]
    async fn samples_become_records_and_a_failed_scrape_is_down() {
        let good = "# TYPE a counter\na{z=\"x\\\"}, #\\n\", instance=\"i\",} 1e3 1700000000123\nskipped 1\nb +Inf 1700000000.5 # {id=\"1\"} 2\n";
        let mut responses = vec![(200, "a 1\n<html>"), (500, ""), (200, good)];
        let (url, _) = http_server(move |_, _| {
            responses.pop().map_or((500, String::new()), |(status, body)| (status, body.to_owned()))
        })
        .await;
        let settings = [
            ("urls", &*url),
            ("scrape.interval.ms", "1"),
            ("scrape.timeout.ms", "120000"),
            ("metrics.include", "a|b"),
        ];
        let records =
            polled(&mut *source(&PLUGIN, &SourceTaskContext::default(), &settings).await.unwrap(), 5)
                .await
                .unwrap();
        let field = |index: usize, name| records[index].record.value.value.field(name).unwrap().clone();
        let series: Vec<_> = records
            .iter()
            .map(|record| record.record.key.value.to_string().replace(&url[7..], "here"))
            .collect();
        assert_eq!(
            series[..3],
            [
                r#"a{exported_instance="i",instance="here",z="x\"}, #\n"}"#,
                r#"b{instance="here"}"#,
                r#"up{instance="here"}"#
            ]
        );
        assert_eq!(
            [0, 1, 2, 3, 4].map(|index| field(index, "value")),
            [1000.0, f64::INFINITY, 1.0, 0.0, 0.0].map(Value::Float64)
        );
        assert_eq!(
            [field(0, "ts"), field(1, "ts")],
            [1_700_000_000_123, 1_700_000_000_500].map(Value::Int64)
        );
        assert_eq!(
            [false, true].map(|is_open_metrics| parse("a 1 -5", is_open_metrics).unwrap().timestamp),
            [Some(-5), Some(-5000)]
        );
        for (end, _) in good.char_indices() {
            good[..end].lines().for_each(|line| drop(parse(line, false)));
        }
    }
}
