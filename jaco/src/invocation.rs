//! Provides each command with its connection, deadline and printer, based on the flags and the environment.

use std::cell::Cell;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use jaco_client::secrets::ClientCertificate;
use jaco_client::{Client, Deadline, Endpoint, EndpointOptions, RemoteOptions, Staleness};
use jaco_output::report::json_warning;
use jaco_proto::v1::ClusterStatusRequest;
use jaco_types::{ErrorCode, UserError};
use tokio::signal::unix::{SignalKind, signal};
use tracing::Level;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::failure::Failure;
use crate::global::{Environment, Global};
use crate::printer::{Format, Printer, StdoutPrinter};
use crate::secret::Secret;
use crate::terminal::{OtherLines, write_stderr, write_stderr_verbatim};
use crate::text::{duration, timestamp_seconds};
use crate::{terminal, transport};

/// Every command warns about a client certificate that expires within this period.
const EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(30 * 24 * 3600);
const LEARN_TIMEOUT: Duration = Duration::from_secs(1);

/// The context of one `jaco` invocation.
pub struct Invocation<'a> {
    global: &'a Global,
    environment: Environment<'a>,
    /// The token from the command line.
    token: Option<Secret>,
    /// Whether the daemon's last response may be stale.
    staleness: Staleness,
    ignores_signals: Cell<bool>,
    other_lines: OtherLines,
}

impl<'a> Invocation<'a> {
    /// Initializes logging and reads the token. With `--token-file -`, this blocks until a token arrives on standard
    /// input. Call it before tokio installs its SIGINT handler, or Ctrl-C would not work during that wait.
    pub fn new(global: &'a Global, environment: Environment<'a>) -> Result<Self, Failure> {
        let other_lines = OtherLines::default();
        init_logging(log_level(global, environment)?, other_lines.clone());
        let token = transport::given_token(global)?;
        Ok(Invocation {
            global,
            environment,
            token,
            staleness: Staleness::default(),
            ignores_signals: Cell::new(false),
            other_lines,
        })
    }

    /// Lets the command run to completion despite Ctrl-C, SIGTERM or a terminal hangup.
    pub fn ignore_signals(&self) {
        self.ignores_signals.set(true);
        for kind in [SignalKind::hangup(), SignalKind::terminate(), SignalKind::quit()] {
            // The handler stays installed for the life of the process.
            signal(kind).ok();
        }
    }

    /// Completes when a Ctrl-C should abort the command.
    pub async fn interrupted(&self) {
        while tokio::signal::ctrl_c().await.is_ok() && self.ignores_signals.get() {
            self.note("This step cannot be interrupted; wait for it to finish.");
        }
    }

    /// Returns a deadline from `--timeout`, or else from the command's default.
    pub fn deadline(&self, default: Duration) -> Deadline {
        Deadline::after(self.global.timeout.unwrap_or(default))
    }

    /// Returns a deadline from `--timeout`, or no deadline if the flag is not set.
    pub fn deadline_if_given(&self) -> Deadline {
        self.global.timeout.map_or_else(Deadline::none, Deadline::after)
    }

    /// Connects to the daemon selected by the flags, the environment and the clusters file. Fails if connecting takes
    /// longer than `--timeout`.
    pub async fn connect(&self) -> Result<Client, Failure> {
        let options = transport::endpoint_options(self.global, self.token.as_ref(), self.environment)?;
        self.warn_about_expiry(&options);
        let client = self.connect_to(Endpoint::from_options(&options)?).await?;
        self.learn_addresses(&client).await;
        Ok(client.with_staleness(self.staleness.clone()))
    }

    /// Connects to remote nodes without credentials, in order to log in. Also returns how they were reached.
    pub async fn connect_anonymously(&self) -> Result<(Client, RemoteOptions), UserError> {
        let remote = transport::endpoint_options(self.global, None, self.environment)?.remote.ok_or_else(|| {
            let text = "name the cluster with --server and --ca-fingerprint; an admin finds both in `jaco sso list`. \
 For an image registry, use `jaco registry login`";
            UserError::new(ErrorCode::Usage, text)
        })?;
        Ok((self.connect_to(Endpoint::anonymous(&remote)?).await?, remote))
    }

    async fn connect_to(&self, endpoint: Endpoint) -> Result<Client, UserError> {
        let endpoint_name = endpoint.to_string();
        let deadline = self.deadline_if_given();
        deadline.limit(Client::connect(endpoint)).await.ok_or_else(|| {
            let after = duration(deadline.timeout());
            UserError::new(
                ErrorCode::Unreachable,
                format!("connecting to {endpoint_name} timed out after {after} (--timeout)"),
            )
        })?
    }

    /// Returns whether commands go to the local daemon's control socket.
    pub fn is_local(&self) -> bool {
        let options = transport::endpoint_options(self.global, self.token.as_ref(), self.environment);
        options.is_ok_and(|options| options.remote.is_none())
    }

    /// Warns if the client certificate has expired or expires soon, because servers reject an expired one without
    /// giving a reason.
    fn warn_about_expiry(&self, options: &EndpointOptions) {
        let file = options.remote.as_ref().and_then(|remote| remote.certificate.as_ref()).map(|(file, _)| file);
        let text = file.and_then(|file| std::fs::read_to_string(file).ok());
        let Some(certificate) = text.and_then(|text| ClientCertificate::read(&text)) else { return };
        let expires_at = SystemTime::UNIX_EPOCH + Duration::from_millis(certificate.not_after_ms);
        let remaining_time = expires_at.duration_since(SystemTime::now()).ok();
        if remaining_time.is_some_and(|remaining_time| remaining_time > EXPIRY_WARNING_PERIOD) {
            return;
        }
        let verb = if remaining_time.is_some() { "expires" } else { "expired" };
        let identity = certificate.identity;
        let advice = match options.remote.as_ref().and_then(|remote| remote.ssh.first()) {
            Some(server) => format!("get a new one with `jaco context import --ssh {server} --replace`"),
            None => format!(
                "an admin can issue a new one with `jaco token revoke {identity}` and `jaco token issue --name \
                 {identity} --context-file <path>`"
            ),
        };
        let date = timestamp_seconds(certificate.not_after_ms);
        self.warn(&format!("the client certificate for {identity} {verb} on {date}; {advice}"));
    }

    /// Connects to the control socket, for commands that work only on the node itself. Remote settings in the
    /// environment are ignored, because they are meant for other commands.
    pub async fn connect_locally(&self) -> Result<Client, UserError> {
        self.reject_remote_flags()?;
        Client::connect(Endpoint::Socket(self.socket())).await
    }

    /// Returns the path of the control socket.
    pub fn socket(&self) -> PathBuf {
        let given = self.global.socket.clone().or_else(|| (self.environment)("JACO_SOCKET").map(Into::into));
        given.unwrap_or_else(|| jaco_client::DEFAULT_SOCKET.into())
    }

    /// Rejects `--server` and `--context`, for commands that work only on the node itself.
    pub fn reject_remote_flags(&self) -> Result<(), UserError> {
        let flags = [("--server", self.global.server.is_some()), ("--context", self.global.context.is_some())];
        if let Some((flag, _)) = flags.into_iter().find(|(_, given)| *given) {
            let text = format!(
                "this command does not support {flag}; it works only on the node itself, through the control socket"
            );
            return Err(UserError::new(ErrorCode::Usage, text));
        }
        Ok(())
    }

    /// Returns the join token from the command line, or else from `JACO_JOIN_TOKEN`.
    pub fn join_token(&self) -> Result<String, Failure> {
        let given = self.token.as_ref().map(|token| token.reveal().to_owned());
        given.or_else(|| (self.environment)("JACO_JOIN_TOKEN")).ok_or_else(|| {
            let text = "missing join token; pass it with --token-file, JACO_JOIN_TOKEN or --token. To create one, \
                        run `jaco node issue-join-token` on a cluster node";
            UserError::new(ErrorCode::Usage, text).into()
        })
    }

    /// Returns the value of `--server-name` for `node join`, or an empty string. Ignores `JACO_SERVER_NAME`, which is
    /// meant for remote commands.
    pub fn server_name(&self) -> String {
        self.global.server_name.clone().unwrap_or_default()
    }

    /// Returns the environment variable lookup for this process.
    pub fn environment(&self) -> Environment<'a> {
        self.environment
    }

    /// Returns the path of the clusters file.
    pub fn clusters_file(&self) -> Result<PathBuf, Failure> {
        Ok(transport::clusters_file(self.environment)?)
    }

    /// Replaces a removed node with all other nodes in the active context, which may have listed only the removed one.
    pub fn replace_node_in_context(&self, removed: &str, remaining: Vec<String>) -> Result<(), Failure> {
        let Some(mut in_use) = self.context()? else { return Ok(()) };
        if let Some(context) = in_use.clusters.find_mut(&in_use.name) {
            context.replace_node(removed, remaining);
            in_use.clusters.write(&in_use.path)?;
        }
        Ok(())
    }

    /// Returns the context that the command uses, if any.
    pub fn context(&self) -> Result<Option<transport::ContextInUse>, UserError> {
        transport::context_in_use(self.global, self.environment)
    }

    /// Stores the nodes' addresses in the active context, so that it keeps working as nodes fail and are replaced.
    /// Errors are ignored, because the command does not depend on this.
    pub async fn learn_addresses(&self, client: &Client) -> Option<()> {
        let in_use = self.context().ok()??;
        in_use.clusters.find(&in_use.name, &in_use.path).ok().filter(|context| context.server_name.is_none())?;
        let status = client.cluster_status(ClusterStatusRequest {}, Deadline::after(LEARN_TIMEOUT)).await.ok()?;
        // Read the file again, because another command may have changed it during the call.
        let mut in_use = self.context().ok()??;
        let has_changed = in_use.clusters.find_mut(&in_use.name)?.learn_addresses(&status.nodes);
        has_changed.then(|| in_use.clusters.write(&in_use.path).ok())?
    }

    /// Returns the values of `--server` and `--server-name`.
    pub fn server_flags(&self) -> (Option<&str>, Option<&str>) {
        (self.global.server.as_deref(), self.global.server_name.as_deref())
    }

    /// Returns the printer for this command's results.
    pub fn printer(&self) -> StdoutPrinter {
        Printer::new(io::stdout(), self.global.output, self.global.quiet, terminal::stdout_screen())
            .with_staleness(self.staleness.clone())
    }

    /// Returns how long the connected node has been without a quorum, according to its last response, or `None` if it
    /// has one.
    pub fn stale_for(&self) -> Option<Duration> {
        self.staleness.get()
    }

    /// Returns the path of the daemon configuration, if the environment sets one.
    pub fn daemon_config(&self) -> Option<PathBuf> {
        (self.environment)("JACO_CONFIG").map(PathBuf::from)
    }

    pub fn format(&self) -> Format {
        self.global.output
    }

    /// Whether `--quiet` was given.
    pub fn is_quiet(&self) -> bool {
        self.global.quiet
    }

    /// Whether notes and warnings go to standard error as text. With `-o json`, they are part of the result.
    pub fn is_text_output(&self) -> bool {
        self.global.output != Format::Json
    }

    /// Returns the flag that warnings, notes and logs set to prevent the progress display from erasing their lines.
    pub fn other_lines(&self) -> &OtherLines {
        &self.other_lines
    }

    /// Prints a warning to standard error, as a JSON object with `-o json`.
    pub fn warn(&self, text: &str) {
        self.other_lines.mark();
        if self.is_text_output() {
            write_stderr(&format!("Warning: {text}"));
        } else {
            write_stderr_verbatim(&json_warning(None, text));
        }
    }

    /// Whether `-v` was given.
    pub fn is_verbose(&self) -> bool {
        self.global.verbose
    }

    /// Whether notes and progress are shown. They are hidden with `--quiet`, and with JSON output, where standard error
    /// carries only objects.
    pub fn shows_notes(&self) -> bool {
        self.is_text_output() && !self.global.quiet
    }

    /// Prints a human-readable note to standard error, if notes are shown.
    pub fn note(&self, text: &str) {
        if self.shows_notes() {
            self.other_lines.mark();
            write_stderr(text);
        }
    }
}

/// Returns the log level from `--log-level`, `-v` or `JACO_LOG`, in that order of precedence. The default is `warn`.
fn log_level(global: &Global, environment: Environment<'_>) -> Result<Level, UserError> {
    let (source, word) = match (&global.log_level, global.verbose) {
        (Some(level), _) => ("--log-level", level.clone()),
        (None, true) => ("-v", "debug".to_owned()),
        (None, false) => ("JACO_LOG", environment("JACO_LOG").unwrap_or_else(|| "warn".to_owned())),
    };
    parse_level(&word).ok_or_else(|| {
        UserError::new(
            ErrorCode::Usage,
            format!("{source}: invalid log level {word:?}; use debug, info, warn or error"),
        )
    })
}

/// Parses a log level name.
pub fn parse_level(word: &str) -> Option<Level> {
    match word {
        "debug" => Some(Level::DEBUG),
        "info" => Some(Level::INFO),
        "warn" => Some(Level::WARN),
        "error" => Some(Level::ERROR),
        _ => None,
    }
}

/// Initializes logging to standard error. Libraries log only warnings and errors at any level, because their other
/// messages do not help users.
fn init_logging(level: Level, other_lines: OtherLines) {
    let jaco_targets = ["jaco", "jaco_client", "jaco_manifest", "jaco_identity"].map(|target| (target, level));
    let filter = Targets::new().with_default(level.min(Level::WARN)).with_targets(jaco_targets);
    let writer = move || {
        other_lines.mark();
        io::stderr()
    };
    let log_layer = tracing_subscriber::fmt::layer().with_writer(writer).with_ansi(false);
    // This fails only if logging is already initialized, in which case the existing logger is used.
    tracing_subscriber::registry().with(log_layer.with_filter(filter)).try_init().ok();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli;

    fn global(arguments: &[&str]) -> Global {
        let words: Vec<_> = ["jaco", "version"].iter().chain(arguments).map(Into::into).collect();
        cli::parse(&words).map(|cli| cli.global).unwrap_or_else(|expires_at| panic!("{expires_at:?}"))
    }

    #[test]
    fn log_level_order_is_flag_verbose_environment_default() {
        let info = |name: &str| (name == "JACO_LOG").then(|| "info".to_owned());
        assert_eq!(log_level(&global(&["-v", "--log-level", "error"]), &info).unwrap(), Level::ERROR);
        assert_eq!(log_level(&global(&["-v"]), &info).unwrap(), Level::DEBUG);
        assert_eq!(log_level(&global(&[]), &info).unwrap(), Level::INFO);
        assert_eq!(log_level(&global(&[]), &|_| None).unwrap(), Level::WARN);
        let loud = |name: &str| (name == "JACO_LOG").then(|| "loud".to_owned());
        assert_eq!(log_level(&global(&[]), &loud).unwrap_err().code, ErrorCode::Usage);
    }
}
