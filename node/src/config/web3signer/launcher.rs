//! Extracts Web3Signer's command line and variables from the file that launches it: a compose file,
//! a Kubernetes manifest, a systemd unit or a script.

use super::given::MODE;
use super::shell;
use crate::config::error::{Origin, Problem};
use crate::config::tree::Tree;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// Large enough for a rendered Helm chart with its dashboards.
const BYTES_MAX: u64 = 8 << 20;

/// Bounds on the number and length of a script's variables, which can expand each other.
const CONSTANTS_MAX: usize = 200;
const CONSTANT_BYTES_MAX: usize = 4096;

type Variables = Vec<(String, String)>;

/// How Web3Signer is started.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Launch {
    /// The arguments, without the program.
    pub(super) words: Vec<String>,
    pub(super) variables: Variables,
    /// Variables that apply unless they are set elsewhere.
    pub(super) defaults: Variables,
    pub(super) remarks: Vec<String>,
    /// Paths in the container, each with its path on the host.
    volumes: Vec<(PathBuf, PathBuf)>,
    /// Names and contents of the files of config maps and secrets.
    files: Variables,
}

impl Launch {
    /// Takes the words as a shell passes them, or the whole command line as one word.
    pub(super) fn of_words(words: &[String], environment: &[(String, String)]) -> Self {
        let mut launch = Self::default();
        match words {
            [line] if line.split_whitespace().any(|word| word == MODE) => {
                launch.parse_script(line, environment)
            }
            _ => launch.parse_command(words.to_vec()),
        }
        launch
    }

    pub(super) fn read(file: &Path, environment: &[(String, String)]) -> Result<Self, Problem> {
        let problem = |line, message: &str| {
            Problem::new(
                Origin::File {
                    file: file.to_owned(),
                    line,
                },
                "",
                message.to_owned(),
            )
        };

        let text = consigner_base::text::read(file, BYTES_MAX);
        let text = text.map_err(|error| problem(0, &format!("cannot be read: {error}")))?;
        let dir = file.parent().unwrap_or(Path::new(""));
        let is_yaml = text
            .lines()
            .any(|line| line.starts_with("services:") || line.starts_with("apiVersion:"));

        let mut launches = Vec::new();
        match serde_saphyr::from_multiple::<Value>(&text) {
            _ if is_yaml && text.contains("{{") && text.contains(".Values") => {
                return Err(problem(
                    0,
                    "is a template: render the chart with `helm template` and pass the output",
                ));
            }
            Ok(documents)
                if is_yaml
                    || documents
                        .iter()
                        .any(|document| document.get("services").is_some()) =>
            {
                let environment = [environment, &read_env_file(&dir.join(".env"))].concat();
                documents.iter().for_each(|document| {
                    collect_container_launches(document, dir, &environment, &mut launches)
                });
                launches
                    .iter_mut()
                    .for_each(|launch| launch.files = embedded_files(&documents));
            }
            // Do not pass the parser's message on: it quotes the file, which may contain passwords.
            Err(error) if is_yaml => {
                let line = error
                    .location()
                    .and_then(|location| usize::try_from(location.line()).ok());
                return Err(problem(
                    line.unwrap_or(0),
                    "cannot be parsed as YAML: pass the output of `docker compose config` instead",
                ));
            }
            Ok(_) | Err(_) => {
                let mut launch = Self::default();
                let script = service_lines(&text).unwrap_or_else(|| text.to_string());
                launch.parse_script(&script, environment);
                launches.push(launch);
            }
        }

        launches.retain(|launch| starts_signer(&launch.words));
        launches.dedup();

        let several_found = "starts several Web3Signers with different options: pass a copy of the file that \
             starts only one";
        let none_found = "starts no `web3signer .. eth2` command. Pass the script that starts Web3Signer \
             instead. Alternatively, give the command line after --, or Web3Signer's own YAML \
             file with --config-file";
        match launches.pop() {
            Some(launch) if launches.is_empty() => Ok(launch),
            Some(_) => Err(problem(0, several_found)),
            None => Err(problem(0, none_found)),
        }
    }

    /// Reads Web3Signer's configuration file, given its path inside the container. The content
    /// comes from a config map or secret in the manifest, or else from a mounted volume.
    pub(super) fn config_file(&self, path: PathBuf) -> super::File {
        let mut texts = self
            .files
            .iter()
            .filter(|(name, _)| path.ends_with(name))
            .map(|(_, text)| text);

        if let Some(text) = texts.next() {
            let problem = |line, message| {
                Problem::new(
                    Origin::File {
                        file: path.clone(),
                        line,
                    },
                    "",
                    message,
                )
            };
            let tree = if texts.all(|other| other == text) {
                Tree::parse(text).map_err(|error| problem(error.line, error.what))
            } else {
                Err(problem(
                    0,
                    "the manifest has several files of this name: pass a copy of the file with \
                     --config-file"
                        .into(),
                ))
            };
            return (path, tree);
        }

        let mounted = self.volumes.iter().find_map(|(container_path, host_path)| {
            Some(host_path.join(path.strip_prefix(container_path).ok()?))
        });
        let (file, mut tree) =
            super::read(mounted.map_or(path, |path| path.components().collect()));
        if let Err(problem) = &mut tree
            && !file.exists()
        {
            problem
                .what
                .push_str("; pass a copy of the file with --config-file, before any --");
        }

        (file, tree)
    }

    fn parse_script(&mut self, script: &str, environment: &[(String, String)]) {
        let commands = shell::commands(script);
        let constants = script_constants(&commands, environment);

        for words in commands {
            let known_variables = [&constants, environment, &self.variables].concat();
            // Scripts collect the arguments in a variable: FLAGS=".. eth2 ..".
            let assigned_words =
                parse_assignment(&words).map(|(_, value)| shell::commands(value).concat());
            let words = assigned_words
                .filter(|words| words.len() > 1 && starts_signer(words))
                .unwrap_or(words);
            let words: Vec<String> = words
                .iter()
                .map(|word| expand_variables(word, &known_variables))
                .collect();

            if starts_signer(&words) && self.words.is_empty() {
                self.parse_command(words);
            } else if words
                .iter()
                .any(|word| word.starts_with("EnvironmentFile="))
            {
                self.remarks.push(not_read_remark("EnvironmentFile="));
            } else {
                self.add_assignments(&words);
            }
        }
    }

    /// Drops what precedes Web3Signer's arguments: variables, `exec`, `docker run` with its flags,
    /// the program.
    fn parse_command(&mut self, mut words: Vec<String>) {
        let leading_words = words
            .iter()
            .take_while(|word| !word.starts_with('-') && *word != MODE && *word != "eth1")
            .count();
        let runs_container = words[..leading_words]
            .iter()
            .any(|word| word.ends_with("docker") || word.ends_with("podman"));
        let program = words
            .iter()
            .position(|word| is_web3signer_image(word))
            .filter(|_| runs_container)
            .or_else(|| program_position(&words));

        if runs_container && program.is_some() {
            self.add_container_defaults();
        }

        let first_argument =
            program.map_or(leading_words, |program| leading_words.max(program + 1));
        let arguments = words.split_off(first_argument);
        self.add_assignments(&words);

        for word in arguments {
            let may_be_option_value = self
                .words
                .last()
                .is_some_and(|last| !last.contains('=') && last != MODE);
            let is_unset_variable = word.starts_with("${") && !may_be_option_value;
            if is_unset_variable || word == "$@" || word == "$*" {
                self.remarks.push(format!(
                    "{} is not set in this environment, so any options in it are skipped",
                    word.escape_debug()
                ));
            } else if !word.is_empty() || may_be_option_value {
                self.words.push(word);
            }
        }
    }

    fn add_assignments(&mut self, words: &[String]) {
        let assigned = words
            .iter()
            .filter_map(|word| word.trim_start_matches("Environment=").split_once('='));
        for (name, value) in assigned.filter(|(name, _)| name.starts_with("WEB3SIGNER_")) {
            self.variables
                .insert(0, (name.to_owned(), value.to_owned()));
        }
    }

    /// Adds the variables that Web3Signer's container image sets by default.
    fn add_container_defaults(&mut self) {
        for name in ["WEB3SIGNER_HTTP_LISTEN_HOST", "WEB3SIGNER_METRICS_HOST"] {
            self.defaults.push((name.to_owned(), "0.0.0.0".to_owned()));
        }
    }

    fn of_container(container: &Value, dir: &Path, environment: &[(String, String)]) -> Self {
        let mut launch = Self::default();
        launch.add_container_defaults();

        for (name, value) in ["environment", "env"]
            .iter()
            .flat_map(|key| name_value_pairs(&container[key]))
        {
            match value {
                Some(value) => launch
                    .variables
                    .push((name, expand_variables(&value, environment))),
                None if name.starts_with("WEB3SIGNER_") => {
                    launch.remarks.push(not_read_remark(&name))
                }
                None => {}
            }
        }

        let external_sources = ["env_file", "envFrom"]
            .into_iter()
            .filter(|key| !container[key].is_null());
        launch.remarks.extend(external_sources.map(not_read_remark));

        // eth-docker's entrypoint turns this variable into `--network`.
        if let Some((_, network)) = launch.variables.iter().find(|(name, _)| name == "NETWORK") {
            launch
                .defaults
                .push(("WEB3SIGNER_ETH2_NETWORK".to_owned(), network.clone()));
        }

        for volume in items(&container["volumes"]) {
            let long_form = volume["source"].as_str().zip(volume["target"].as_str());
            let Some((host_path, container_path)) =
                long_form.or_else(|| volume.as_str()?.split_once(':'))
            else {
                continue;
            };
            let mount_point = container_path.split(':').next().unwrap_or(container_path);
            launch
                .volumes
                .push((mount_point.into(), dir.join(host_path)));
        }

        let known_variables = [&launch.variables, environment].concat();
        let words: Vec<String> = ["entrypoint", "command", "args"]
            .iter()
            .flat_map(|key| command_words(&container[key]))
            .collect();
        match words
            .iter()
            .find(|word| word.split_whitespace().skip(1).any(|word| word == MODE))
        {
            Some(script) => launch.parse_script(script, &known_variables),
            None => launch.parse_command(
                words
                    .iter()
                    .map(|word| expand_variables(word, &known_variables))
                    .collect(),
            ),
        }

        launch
    }
}

/// The `ExecStart` and `Environment` lines of a systemd unit; `None` if the text is not a unit.
/// Comments are removed first, because they may appear in the middle of a continued line.
fn service_lines(text: &str) -> Option<String> {
    let lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with(['#', ';']))
        .collect();
    let joined = lines.join("\n").replace("\\\n", " ");

    let relevant_lines = joined
        .lines()
        .filter(|line| line.starts_with("ExecStart=") || line.starts_with("Environment"));
    lines
        .contains(&"[Service]")
        .then(|| relevant_lines.collect::<Vec<_>>().join("\n"))
}

/// The position of the program, after any wrapper with flags of its own: `sudo -u web3signer`,
/// `java -Xmx2g`.
fn program_position(words: &[String]) -> Option<usize> {
    let first_argument = words
        .iter()
        .position(|word| is_web3signer_argument(word))
        .unwrap_or(words.len());
    words[..first_argument]
        .iter()
        .rposition(|word| is_web3signer_program(word))
}

/// Whether a word is `eth2` or one of Web3Signer's options.
fn is_web3signer_argument(word: &str) -> bool {
    let name = word
        .strip_prefix("--")
        .and_then(|rest| rest.split('=').next());
    word == MODE || name.and_then(super::options::find).is_some()
}

/// Whether a word is Web3Signer's executable, image or main class.
fn is_web3signer_program(word: &str) -> bool {
    let name = word
        .rsplit('/')
        .next()
        .and_then(|name| name.split([':', '@']).next());
    !word.starts_with('-') && (name == Some("web3signer") || word.ends_with("Web3SignerApp"))
}

/// Whether a word is a container image of Web3Signer, rather than a path, a mount or a flag.
fn is_web3signer_image(word: &str) -> bool {
    word.contains("/web3signer")
        && !word.starts_with(['/', '.', '-'])
        && !word.contains(":/")
        && !word.contains('=')
}

/// Whether a command runs the signer, rather than one of its tools or something that only mentions
/// it.
fn starts_signer(words: &[String]) -> bool {
    let is_tool = |word: &String| {
        super::options::COMMANDS
            .iter()
            .any(|(name, _)| name == word)
    };
    words.iter().any(|word| word == MODE)
        && !words.iter().any(is_tool)
        && words.first().is_some_and(|word| word != "echo")
}

/// Name and value, if a command only sets a variable.
fn parse_assignment(words: &[String]) -> Option<(&str, &str)> {
    match words {
        [word] => word.split_once('='),
        [first, word] if first == "export" => word.split_once('='),
        _ => None,
    }
}

/// The variables that a script assigns exactly once. The value of a variable with several
/// assignments cannot be known without running the script.
fn script_constants(commands: &[Vec<String>], environment: &[(String, String)]) -> Variables {
    let assigned: Vec<_> = commands
        .iter()
        .filter_map(|words| parse_assignment(words))
        .collect();

    let mut constants = Variables::new();
    for (name, value) in assigned.iter().take(CONSTANTS_MAX) {
        let value = expand_variables(value, &[&constants, environment].concat());
        let assignment_count = assigned.iter().filter(|(other, _)| other == name).count();
        if assignment_count == 1 && value.len() <= CONSTANT_BYTES_MAX {
            constants.push(((*name).to_owned(), value));
        }
    }

    constants
}

fn not_read_remark(what: &str) -> String {
    format!(
        "{} is not read: if it sets options of Web3Signer, export those variables and run this \
         command again",
        what.escape_debug()
    )
}

fn expand_variables(text: &str, variables: &[(String, String)]) -> String {
    shell::expanded(text, &|name| {
        variables
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, value)| value.clone())
    })
}

/// The variables of a `.env` file; none if it does not exist.
fn read_env_file(file: &Path) -> Variables {
    let text = consigner_base::text::read(file, BYTES_MAX).unwrap_or_default();
    let words = text.lines().rev().flat_map(shell::commands).flatten();
    words
        .filter_map(|word| {
            word.split_once('=')
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
        })
        .collect()
}

/// Adds a launch for every mapping, at any depth, that has an entrypoint, a command or arguments.
fn collect_container_launches(
    value: &Value,
    dir: &Path,
    environment: &[(String, String)],
    launches: &mut Vec<Launch>,
) {
    if ["entrypoint", "command", "args"]
        .iter()
        .any(|key| !value[key].is_null())
    {
        return launches.push(Launch::of_container(value, dir, environment));
    }

    let children = value
        .as_object()
        .into_iter()
        .flat_map(|map| map.values())
        .chain(items(value));
    children.for_each(|value| collect_container_launches(value, dir, environment, launches));
}

fn embedded_files(documents: &[Value]) -> Variables {
    let files = documents
        .iter()
        .flat_map(|document| match document["kind"].as_str() {
            Some("ConfigMap") => name_value_pairs(&document["data"]),
            Some("Secret") => name_value_pairs(&document["stringData"]),
            Some(_) | None => Vec::new(),
        });
    files
        .filter_map(|(name, text)| Some((name, text?)))
        .collect()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn scalar(value: &Value) -> Option<String> {
    let number_or_boolean = || (value.is_number() || value.is_boolean()).then(|| value.to_string());
    value.as_str().map(str::to_owned).or_else(number_or_boolean)
}

/// A command as a list, or as one text, in which a line break is a space.
fn command_words(value: &Value) -> Vec<String> {
    match value.as_str() {
        Some(text) => shell::commands(text).concat(),
        None => items(value).filter_map(scalar).collect(),
    }
}

/// Names with their values, from a mapping, a list of `NAME=value`, or a list of `name` and
/// `value`.
fn name_value_pairs(value: &Value) -> Vec<(String, Option<String>)> {
    let pair_of_item = |item: &Value| match item.as_str().map(|text| (text, text.split_once('='))) {
        Some((_, Some((name, value)))) => Some((name.to_owned(), Some(value.to_owned()))),
        Some((name, None)) => Some((name.to_owned(), None)),
        None => Some((scalar(&item["name"])?, scalar(&item["value"]))),
    };
    let pairs_of_map = value
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, value)| (name.clone(), scalar(value)));
    pairs_of_map
        .chain(items(value).filter_map(pair_of_item))
        .collect()
}
