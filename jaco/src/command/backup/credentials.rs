//! Reads repository credentials from files, so that they never appear on the command line.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use jaco_proto::v1::RepositoryLogin;
use jaco_types::{ErrorCode, UserError};

use crate::secret::read_file;

/// Flags for repository credentials.
#[derive(Debug, Args)]
pub struct Login {
    /// S3: env file that sets AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    #[arg(long, value_name = "PATH")]
    login_file: Option<PathBuf>,
    /// S3: PEM certificate of the server's private CA.
    #[arg(long, value_name = "PATH")]
    repository_ca_file: Option<PathBuf>,
    /// SFTP: private key without a passphrase.
    #[arg(long, value_name = "PATH")]
    ssh_key_file: Option<PathBuf>,
    /// SFTP: file with the output of `ssh-keyscan HOST`.
    #[arg(long, value_name = "PATH")]
    known_hosts_file: Option<PathBuf>,
}

impl Login {
    pub fn read(&self) -> Result<RepositoryLogin, UserError> {
        let read = |file: &Option<PathBuf>| file.as_deref().map(read_file).transpose().map(Option::unwrap_or_default);
        Ok(RepositoryLogin {
            variables: parse_variables(&read(&self.login_file)?)?,
            ssh_key: read(&self.ssh_key_file)?,
            known_hosts: read(&self.known_hosts_file)?,
            authority: read(&self.repository_ca_file)?,
        })
    }
}

/// Parses variables in shell or `env_file` syntax. Errors never quote a line.
fn parse_variables(text: &str) -> Result<BTreeMap<String, String>, UserError> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).zip(1..);
    let parse_line = |(line, number): (&str, u32)| {
        let (name, value) = line.trim_start_matches("export ").split_once('=').ok_or_else(|| {
            UserError::new(ErrorCode::Usage, format!("line {number} of --login-file must have the form NAME=VALUE"))
        })?;
        let value = value.trim();
        let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
        Ok((name.trim().to_ascii_uppercase(), unquoted.unwrap_or(value).to_owned()))
    };
    // An AWS credentials file starts with `[default]`, and uses the same names in lowercase.
    lines
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#') && *line != "[default]")
        .map(parse_line)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_parsed_in_all_common_formats() {
        let expected = BTreeMap::from([("AWS_KEY".to_owned(), "a=b#/".to_owned())]);
        for text in
            ["AWS_KEY=a=b#/", "\u{feff}# S3\r\n\r\nexport AWS_KEY='a=b#/'\r\n", "[default]\naws_key = \"a=b#/\"\n"]
        {
            assert_eq!(parse_variables(text).unwrap(), expected, "{text}");
        }
        assert_eq!(
            parse_variables("A=b\nhunter2").unwrap_err().message,
            "line 2 of --login-file must have the form NAME=VALUE"
        );
    }
}
