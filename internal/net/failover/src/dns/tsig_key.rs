//! Parses a TSIG key, the shared secret that signs dynamic DNS updates (RFC 8945).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hickory_proto::rr::rdata::tsig::TsigAlgorithm;
use hickory_proto::rr::{Name, TSigner};

/// The clock difference, in seconds, that a server should tolerate. RFC 8945 recommends this value.
const FUDGE: u16 = 300;
const FORMATS: &str = "invalid TSIG key: enter `[ALGORITHM:]NAME:SECRET`, or pass one key as printed by BIND's \
                       `tsig-keygen` or Knot's `keymgr -t`";

/// Accepts the argument of `nsupdate -y`, a BIND `key` statement or a Knot `key` section. The error quotes nothing.
pub(super) fn parse(text: &str) -> Result<TSigner, &'static str> {
    let is_comment = |line: &&str| ["#", "//"].iter().any(|marker| line.trim_start().starts_with(marker));
    let lines = text.trim_start_matches('\u{feff}').lines().filter(|line| !is_comment(line));
    let words = lines.flat_map(|line| line.split(|c: char| c.is_whitespace() || "{};\"'".contains(c)));
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    let (algorithm, name, secret) = match words[..] {
        [word] => match Vec::from_iter(word.split(':'))[..] {
            [name, secret] => ("hmac-sha256", name, secret),
            [algorithm, name, secret] => (algorithm, name, secret),
            _ => return Err(FORMATS),
        },
        ["key", name, ref fields @ ..] => (field(fields, "algorithm")?, name, field(fields, "secret")?),
        ["key:", "-", ref fields @ ..] => {
            (field(fields, "algorithm:")?, field(fields, "id:")?, field(fields, "secret:")?)
        }
        _ => return Err(FORMATS),
    };
    let algorithm = match algorithm.trim_end_matches('.').to_ascii_lowercase().as_str() {
        "hmac-sha256" => TsigAlgorithm::HmacSha256,
        "hmac-sha384" => TsigAlgorithm::HmacSha384,
        "hmac-sha512" => TsigAlgorithm::HmacSha512,
        _ => return Err("the TSIG key's algorithm must be hmac-sha256, hmac-sha384 or hmac-sha512"),
    };
    let name = Name::from_ascii(name).ok().filter(|name| name.num_labels() > 0).ok_or(FORMATS)?;
    let secret = STANDARD.decode(secret).ok().filter(|secret| !secret.is_empty());
    let secret = secret.ok_or("the TSIG key's secret must be in base64")?;
    TSigner::new(secret, algorithm, name.to_lowercase(), FUDGE).map_err(|_| FORMATS)
}

/// Returns the value of a field that occurs once. A file with several keys is ambiguous.
fn field<'a>(words: &[&'a str], name: &str) -> Result<&'a str, &'static str> {
    let values = words.iter().zip(words.iter().skip(1)).filter(|(word, _)| **word == name).map(|(_, value)| *value);
    match Vec::from_iter(values)[..] {
        [value] => Ok(value),
        _ => Err(FORMATS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: [&str; 5] = [
        "jaco:c2VjcmV0\n",
        "\u{feff}HMAC-SHA256:Jaco.:c2VjcmV0\r\n",
        "key \"jaco\" {\n\talgorithm hmac-sha256;\n\tsecret \"c2VjcmV0\";\n};\n",
        "// one line\nkey jaco{secret \"c2VjcmV0\";algorithm \"hmac-sha256\";};",
        "# hmac-sha256:jaco:c2VjcmV0\nkey:\n  - id: jaco\n    algorithm: hmac-sha256\n    secret: c2VjcmV0\n",
    ];

    #[test]
    fn every_format_yields_the_same_key() {
        for text in KEYS {
            let key = parse(text).unwrap();
            let found = (key.signer_name().to_ascii(), key.algorithm(), key.key());
            assert_eq!(found, ("jaco.".to_owned(), &TsigAlgorithm::HmacSha256, &b"secret"[..]), "{text}");
        }
    }

    #[test]
    fn an_invalid_key_is_rejected_with_its_reason() {
        let two_keys = KEYS[2].repeat(2);
        let cases = [
            ("c2VjcmV0", "NAME"),
            (":c2VjcmV0", "NAME"),
            (&two_keys, "one key"),
            ("jaco:#", "base64"),
            ("hmac-md5:a:c2VjcmV0", "algorithm"),
        ];
        for (text, reason) in cases {
            assert!(parse(text).err().unwrap().contains(reason), "{text}");
        }
    }

    #[test]
    fn fuzz_tsig_key() {
        jaco_fuzz::fuzz(KEYS, |data| {
            assert!(parse(&String::from_utf8_lossy(data)).ok().is_none_or(|key| !key.key().is_empty()));
        });
    }
}
