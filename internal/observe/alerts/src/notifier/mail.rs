//! Sends a message by email.

use std::time::Duration;

use jaco_http_client::url_credentials;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::AsyncSmtpConnection;
use tokio::time::timeout;
use url::Url;

use super::{DeliveryError, mail_connection};
use crate::message::Message;
use crate::target::{MailTls, Target};

/// The timeout for the whole delivery. Some servers delay their greeting to detect spammers.
const SEND_TIMEOUT: Duration = Duration::from_secs(40);
const QUIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends the email. Returns the outer error if the server did not respond, and the inner error if the SMTP session
/// failed.
pub(super) async fn send(target: &Target, url: &Url, message: &Message) -> Result<Result<(), DeliveryError>, String> {
    let mail = compose(target, message)?;
    let tls = MailTls::of(url)?;
    let attempt = async {
        let (stream, client_id) = mail_connection::open(url, tls, &target.roots).await?;
        let session = async {
            let mut connection = AsyncSmtpConnection::connect_with_transport(stream, &client_id).await?;
            if let Some((user, password)) = url_credentials(url) {
                connection.auth(&[Mechanism::Plain, Mechanism::Login], &Credentials::new(user, password)).await?;
            }
            connection.send(mail.envelope(), &mail.formatted()).await?;
            Ok(connection)
        };
        Ok::<Result<_, lettre::transport::smtp::Error>, String>(session.await)
    };
    let timed_out = |_| format!("no response within {} s", SEND_TIMEOUT.as_secs());
    match timeout(SEND_TIMEOUT, Box::pin(attempt)).await.map_err(timed_out)?? {
        Ok(mut connection) => {
            // The server has already accepted the email, so the result of `QUIT` is irrelevant.
            drop(timeout(QUIT_TIMEOUT, connection.quit()).await);
            Ok(Ok(()))
        }
        Err(error) => Ok(Err(delivery_error(&error))),
    }
}

/// Converts an SMTP error without using the library's message, which would quote the server.
fn delivery_error(error: &lettre::transport::smtp::Error) -> DeliveryError {
    let Some(code) = error.status().map(u16::from) else {
        if error.is_client() {
            return DeliveryError::Rejected(
                "the server does not offer password authentication, or does not support an email address".to_owned(),
            );
        }
        return DeliveryError::Retryable("the connection was lost, or the server does not speak SMTP".to_owned(), None);
    };
    let meaning = match code {
        530 => ": it requires authentication or TLS",
        534 | 535 => ": it rejected the credentials; a server that supports only OAuth needs an SMTP relay",
        550..=554 => ": it rejected the sender, a recipient or the message",
        _ => "",
    };
    let reason = format!("the server responded with {code}{meaning}");
    if error.is_permanent() { DeliveryError::Rejected(reason) } else { DeliveryError::Retryable(reason, None) }
}

/// Builds the email. The library encodes header values, which prevents header injection.
fn compose(target: &Target, message: &Message) -> Result<lettre::Message, String> {
    let (from, recipients) = target.mailboxes()?;
    let id = format!("<{:032x}@{}>", rand::random::<u128>(), from.email.domain());
    // Suppresses automatic replies (RFC 3834).
    let auto_submitted =
        HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned());
    let builder = lettre::Message::builder().from(from).subject(message.title()).message_id(Some(id));
    let builder = recipients.into_iter().fold(builder, |builder, to| builder.to(to));
    let mail =
        builder.raw_header(auto_submitted).header(ContentType::TEXT_PLAIN).body(message.text(usize::MAX, str::len));
    mail.map_err(|error| format!("cannot build the email: {error}"))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;
    use crate::notifier::{NetworkNotifier, Notifier};
    use crate::tests::{mail_target, message};

    /// Delivers to a server that sends these responses in order. Returns the outcome, and what the server received.
    async fn deliver(url: &str, responses: &[&str]) -> (String, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = mail_target(&url.replace("HOST", &listener.local_addr().unwrap().to_string())).unwrap();
        let serve = async {
            let (mut stream, mut read) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
            for response in responses {
                stream.write_all(format!("{response}\r\n").as_bytes()).await.unwrap();
                while stream.read_line(&mut read).await.is_ok_and(|count| count > 0) {
                    if !response.starts_with("354") || read.ends_with("\r\n.\r\n") {
                        break;
                    }
                }
            }
            read
        };
        let (outcome, read) = tokio::join!(NetworkNotifier::default().deliver(target, message("c is down", 1)), serve);
        (format!("{outcome:?}"), read)
    }

    #[test]
    fn no_text_adds_a_header() {
        let mail =
            compose(&mail_target("smtp://a.test").unwrap(), &message("grüße\r\nBcc: x@evil.test\r\n\r\nbody", 1))
                .unwrap();
        let text = String::from_utf8(mail.formatted()).unwrap();
        let head = text.split("\r\n\r\n").next().unwrap();
        assert!(head.is_ascii() && !head.contains("\nBcc") && head.contains("Content-Type: text/plain"), "{head}");
        assert_eq!(mail.envelope().to().len(), 1);
    }

    #[tokio::test]
    async fn only_the_reply_code_decides_whether_an_email_was_accepted() {
        let (outcome, read) =
            deliver("smtp://HOST?tls=off", &["220 hi", "250 ok", "250 ok", "250 ok", "354 go", "250 ok"]).await;
        assert!(outcome == "Ok(())" && read.contains("Subject: [prod] c is down\r\n"), "{outcome}: {read}");
        for (response, expected) in [
            ("451 inner", "Retryable(\"the server responded with 451\""),
            ("550 inner", "Rejected(\"the server responded with 550:"),
        ] {
            let (outcome, _) = deliver("smtp://HOST?tls=off", &["220 hi", "250 ok", "250 ok", response]).await;
            assert!(outcome.contains(expected) && !outcome.contains("inner"), "{outcome}");
        }
    }

    #[tokio::test]
    async fn a_server_without_tls_gets_neither_password_nor_mail() {
        let (outcome, read) =
            deliver("smtp://me:pw@HOST", &["220-hi\r\n220 there", "250-ok\r\n250 AUTH PLAIN", "502 inner"]).await;
        assert!(outcome.contains("does not offer STARTTLS") && !outcome.contains("inner"), "{outcome}");
        assert_eq!(read, "EHLO [127.0.0.1]\r\nSTARTTLS\r\n");
    }
}
