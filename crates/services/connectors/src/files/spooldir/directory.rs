//! Finds the files to read, and moves them away afterwards.

use std::collections::{HashMap, VecDeque};
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use connect::data::Headers;
use connect::{Config, Error, OffsetMap, Result, Schema, SchemaAndValue, Value, path_policy};
use formats::regex::Regex;

use crate::common::sql_datetime;

#[derive(Clone)]
pub(super) struct SpoolFile {
    pub(super) path: PathBuf,
    /// The path relative to the input directory.
    pub(super) name: String,
    length: u64,
    /// Milliseconds since the epoch.
    pub(super) modified: i64,
    pub(super) partition: Arc<OffsetMap>,
    headers: Headers,
}

/// The length and the modification time in milliseconds, which change when a file is written.
fn version(metadata: &Metadata) -> (u64, i64) {
    (metadata.len(), metadata.mtime() * 1000 + metadata.mtime_nsec() / 1_000_000)
}

impl SpoolFile {
    fn new(path: PathBuf, name: String, (length, modified): (u64, i64)) -> Self {
        let text = |part: Option<&std::ffi::OsStr>| {
            SchemaAndValue::new(Schema::string(), &*part.unwrap_or_default().to_string_lossy())
        };
        let mut headers = Headers::default();
        headers.add("file.name", text(path.file_name()));
        headers.add("file.name.without.extension", text(path.file_stem()));
        headers.add("file.path", text(Some(path.as_os_str())));
        headers.add("file.parent.dir.name", text(path.parent().and_then(Path::file_name)));
        headers.add("file.length", SchemaAndValue::new(Schema::int64(), length as i64));
        headers
            .add("file.last.modified", SchemaAndValue::new(Schema::timestamp(), Value::Timestamp(modified)));
        if let Some((relative, _)) = name.rsplit_once('/') {
            headers.add("file.relative.path", SchemaAndValue::new(Schema::string(), relative));
        }

        let partition = Arc::new(OffsetMap::from_iter([("fileName".to_owned(), name.as_str().into())]));
        Self { path, name, length, modified, partition, headers }
    }

    pub(super) fn headers(&self, row: u64) -> Headers {
        let mut headers = self.headers.clone();
        headers.add("file.offset", SchemaAndValue::schemaless(row as i64));
        headers
    }

    pub(super) fn offset(&self, rows: u64, is_finished: bool) -> OffsetMap {
        let fields =
            [("offset", rows.into()), ("length", self.length.into()), ("modified", self.modified.into())];
        fields
            .into_iter()
            .chain(is_finished.then_some(("finished", true.into())))
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }

    /// Whether an offset belongs to this file, and not to an earlier one of the same name.
    pub(super) fn is_described_by(&self, offset: &OffsetMap) -> bool {
        offset.get("length").is_some_and(|length| *length == self.length)
            && offset.get("modified").is_some_and(|time| *time == self.modified)
    }

    pub(super) fn is_unchanged(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|metadata| version(&metadata) == (self.length, self.modified))
    }
}

pub(super) struct Directory {
    input: PathBuf,
    finished: PathBuf,
    errors: PathBuf,
    pattern: Regex,
    policy: String,
    is_recursive: bool,
    keeps_path: bool,
    minimum_age: Duration,
    order: Vec<String>,
    /// This task's index, and the number of tasks.
    share: (u32, u32),
    /// The size and time of each file at the last scan, and whether it has been returned.
    seen: HashMap<String, ((u64, i64), bool)>,
}

fn failed(what: &str, path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::fatal(format!("cannot {what} {}: {error}", path.display()))
}

impl Directory {
    /// Reads the settings of the input directory, and of what happens to a file after it was read.
    pub(super) fn of(config: &Config) -> Result<Self> {
        let path = |name: &str| std::path::absolute(config.string(name)).unwrap_or_default();
        let (input, policy) = (path("input.path"), config.string("cleanup.policy").to_ascii_uppercase());
        if policy.starts_with("MOVE") && config.string("finished.path").is_empty() {
            return Err(Error::config("finished.path: set it, or set cleanup.policy to DELETE or NONE"));
        }

        // `MOVE` into the input directory leaves a file where it is. `MOVEBYDATE` puts it into a subdirectory, which a
        // recursive scan would find.
        if policy == "MOVEBYDATE"
            && path("finished.path") == input
            && config.boolean("input.path.walk.recursively")
        {
            return Err(Error::config(
                "finished.path: it must differ from input.path, or the moved files would be read again",
            ));
        }

        let pattern = Regex::new(&format!("^(?:{})$", config.string("input.file.pattern")));
        Ok(Self {
            input,
            finished: path("finished.path"),
            errors: path("error.path"),
            pattern: pattern.map_err(|error| Error::config(format!("input.file.pattern: {error}")))?,
            policy,
            is_recursive: config.boolean("input.path.walk.recursively"),
            keeps_path: config.boolean("cleanup.policy.maintain.relative.path"),
            minimum_age: config.millis("file.minimum.age.ms"),
            order: config.list("files.sort.attributes").to_vec(),
            share: (config.int("task.index") as u32, config.int("task.count") as u32),
            seen: HashMap::new(),
        })
    }

    /// Creates the directories that files are moved to.
    pub(super) fn prepare(&self) -> Result<()> {
        let finished = self.policy.starts_with("MOVE").then_some(&self.finished);
        finished.into_iter().chain([&self.errors]).try_for_each(|path| {
            path_policy::check(path)?;
            fs::create_dir_all(path).map_err(failed("create", path))
        })
    }

    /// Returns the new files that have not changed since the last scan, so that a file which is still being written is
    /// left alone.
    pub(super) fn scan(&mut self) -> Result<VecDeque<SpoolFile>> {
        let (mut folders, mut seen, mut files) = (vec![self.input.clone()], HashMap::new(), Vec::new());
        while let Some(folder) = folders.pop() {
            path_policy::check(&folder)?;
            let entries = match fs::read_dir(&folder) {
                Err(error) if error.kind() == ErrorKind::NotFound && folder != self.input => continue,
                entries => entries.map_err(failed("list", &folder))?,
            };
            for entry in entries {
                let entry = entry.map_err(failed("list", &folder))?;
                let path = entry.path();
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    if self.is_recursive && path != self.finished && path != self.errors {
                        folders.push(path);
                    }
                    continue;
                }

                let name = path.strip_prefix(&self.input).unwrap_or(&path).to_string_lossy().into_owned();
                if !self.takes(&entry.file_name().to_string_lossy(), &name) {
                    continue;
                }

                // A file without metadata, such as one that was just removed, is left to the next scan.
                let Ok(metadata) = fs::metadata(&path) else { continue };

                // A file's version is its size and modification time. `before` is its entry from the last scan, if the
                // version is still the same.
                let age = metadata.modified().ok().and_then(|time| time.elapsed().ok()).unwrap_or_default();
                let before = self.seen.get(&name).filter(|(known, _)| *known == version(&metadata));
                let is_ready = metadata.is_file() && before.is_some() && age >= self.minimum_age;
                if is_ready && before.is_some_and(|(_, was_returned)| !was_returned) {
                    path_policy::check(&path)?;
                    files.push(SpoolFile::new(path, name.clone(), version(&metadata)));
                }

                // The flag says that this version has been returned, now or earlier, so that no later scan returns it
                // again.
                seen.insert(name, (version(&metadata), is_ready));
            }
        }

        self.seen = seen;
        files.sort_unstable_by(|left, right| self.compare(left, right));
        Ok(files.into())
    }

    /// Orders two files by `files.sort.attributes`.
    fn compare(&self, left: &SpoolFile, right: &SpoolFile) -> std::cmp::Ordering {
        let mut order = std::cmp::Ordering::Equal;
        for attribute in &self.order {
            let ascending = match attribute {
                _ if attribute.starts_with("Name") => left.name.cmp(&right.name),
                _ if attribute.starts_with("Length") => left.length.cmp(&right.length),
                _ => left.modified.cmp(&right.modified),
            };
            order = order.then(if attribute.ends_with("Desc") { ascending.reverse() } else { ascending });
        }
        order
    }

    /// Whether this task reads a file. Names that begin with `~$` are the lock files that office programs keep beside
    /// an open document.
    fn takes(&self, file_name: &str, name: &str) -> bool {
        self.pattern.is_match(file_name)
            && !file_name.starts_with("~$")
            && crate::common::task_distribution::is_task_of(name, self.share)
    }

    pub(super) fn clean_up(&self, file: &SpoolFile) -> Result<()> {
        match &*self.policy {
            _ if !file.is_unchanged() => Ok(()),
            "MOVE" => self.move_into(file, &self.finished).map(drop),
            "MOVEBYDATE" => {
                let date = sql_datetime::write_date(file.modified.div_euclid(86_400_000));
                self.move_into(file, &self.finished.join(date)).map(drop)
            }
            "DELETE" => fs::remove_file(&file.path).map_err(failed("delete", &file.path)),
            _ => Ok(()),
        }
    }

    pub(super) fn move_to_errors(&self, file: &SpoolFile) -> Result<PathBuf> {
        self.move_into(file, &self.errors)
    }

    /// Moves a file into a directory, and returns its new path. If the name is taken, the moved file gets a number. If
    /// the directory is the input directory, the file stays where it is, because under another name it would be read
    /// again.
    fn move_into(&self, file: &SpoolFile, folder: &Path) -> Result<PathBuf> {
        if folder == self.input {
            return Ok(file.path.clone());
        }

        let first = folder.join(if self.keeps_path {
            &file.name
        } else {
            file.name.rsplit('/').next().unwrap_or_default()
        });
        let mut target = first.clone();
        for number in 1.. {
            if !target.exists() {
                break;
            }
            target = first.with_added_extension(number.to_string());
        }

        path_policy::check(&target)?;
        let moved = fs::create_dir_all(target.parent().unwrap_or(folder)).and_then(|()| {
            match fs::rename(&file.path, &target) {
                Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                    fs::copy(&file.path, &target)?;
                    File::open(&target)?.sync_all()?;
                    fs::remove_file(&file.path)
                }
                renamed => renamed,
            }
        });
        moved.map_err(failed("move", &file.path)).map(|()| target)
    }
}
