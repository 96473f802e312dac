//! Builds the request for each HTTP-based service, and interprets its response. Does no I/O.
//!
//! A message contains names and errors that users and their applications control. Every service must treat them as
//! plain text: no markup, no link previews, and no mentions that notify a whole channel.

use std::time::Duration;

use jaco_http_client::{Reply, Request};
use serde_json::{Value, json};
use url::Url;

use super::DeliveryError;
use crate::message::Message;
use crate::target::{Service, Target, ntfy_topic};

/// Slack splits or truncates text beyond about this many characters.
const MAX_SLACK_CHARS: usize = 4000;
const MAX_DISCORD_CHARS: usize = 2000;
const MAX_TELEGRAM_CHARS: usize = 4096;
/// ntfy turns 4,096 bytes or more into an attachment, and limits the JSON to 8,192 bytes including the title and
/// escapes.
const MAX_NTFY_BYTES: usize = 3500;
/// Discord's `SUPPRESS_EMBEDS` flag.
const NO_PREVIEWS: u32 = 1 << 2;
/// The longest retry delay that a target may request.
const MAX_RETRY_DELAY: Duration = Duration::from_hours(6);

pub(super) fn request(target: &Target, mut url: Url, message: &Message) -> Result<Request, String> {
    let body = match target.service {
        Service::Heartbeat => return Ok(Request::get(url)),
        Service::Mail => return Err("email cannot be sent over HTTP".to_owned()),
        Service::Webhook => message.json(),
        Service::Slack => {
            let text = with_title(message, MAX_SLACK_CHARS, escape_slack);
            json!({"text": text, "mrkdwn": false, "parse": "none", "unfurl_links": false, "unfurl_media": false})
        }
        Service::Discord => {
            // Without this, Discord responds before it knows whether the message was saved.
            url.query_pairs_mut().append_pair("wait", "true");
            let content = with_title(message, MAX_DISCORD_CHARS, escape_discord);
            json!({"content": content, "allowed_mentions": {"parse": []}, "flags": NO_PREVIEWS})
        }
        Service::Telegram => {
            url.set_path(&format!("{}/sendMessage", url.path()));
            let text = with_title(message, MAX_TELEGRAM_CHARS, str::to_owned);
            // Telegram detects mentions and links in any text except code blocks.
            let entities = json!([{"type": "pre", "offset": 0, "length": utf16_length(&text)}]);
            json!({"chat_id": target.chat, "text": text, "entities": entities, "link_preview_options": {"is_disabled": true}})
        }
        Service::Ntfy => {
            // With JSON, the title needs no header. JSON requests go to the server's root path.
            let topic = ntfy_topic(&url)?.to_owned();
            let root = url.path().trim_end_matches('/').strip_suffix(&topic).unwrap_or("/").to_owned();
            url.set_path(&root);
            let (priority, tag) = match (message.has_critical(), message.has_firing()) {
                (true, _) => (4, "rotating_light"),
                (false, true) => (3, "warning"),
                (false, false) => (3, "white_check_mark"),
            };
            let text = message.text(MAX_NTFY_BYTES, str::len);
            json!({"topic": topic, "title": message.title(), "message": text, "priority": priority, "tags": [tag]})
        }
    };
    Ok(Request::post(url, "application/json", body.to_string()))
}

/// Returns the length in UTF-16 code units, which is an upper bound on every service's character count.
fn utf16_length(text: &str) -> usize {
    text.encode_utf16().count()
}

/// Chat messages have no title field, so the first line names the cluster.
fn with_title(message: &Message, limit: usize, escape: fn(&str) -> String) -> String {
    let first_line = escape(&format!("{}\n", message.prefix()));
    let text = message.text(limit - utf16_length(&first_line), |text| utf16_length(&escape(text)));
    first_line + &escape(&text)
}

/// Escapes Slack markup. All mentions and labeled links are enclosed in `<` and `>`.
fn escape_slack(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

fn escape_discord(text: &str) -> String {
    let escaped = |c: char| "\\*_~|`<>[]#@".contains(c).then_some('\\').into_iter().chain([c]);
    text.chars().flat_map(escaped).collect()
}

pub(super) fn outcome(service: Service, reply: &Reply) -> Result<(), DeliveryError> {
    let reason = reply.status_text();
    match reply.status.as_u16() {
        // This is how hosted Healthchecks responds for a check that does not exist.
        200 if service == Service::Heartbeat && reply.body.starts_with(b"OK (not found)") => {
            Err(DeliveryError::Rejected("the heartbeat service has no check with this URL".to_owned()))
        }
        200..=299 => Ok(()),
        400 if service == Service::Telegram
            && let Some(chat) = migrated_chat_id(reply) =>
        {
            Err(DeliveryError::Rejected(format!(
                "{reason}: the group was converted to a supergroup; add the target again with --chat={chat}"
            )))
        }
        408 | 429 | 500..=599 => {
            Err(DeliveryError::Retryable(reason, reply.retry_after.max(retry_delay_in_body(reply))))
        }
        // Discord bans addresses that keep calling a deleted webhook.
        404 if service == Service::Discord => Err(DeliveryError::Gone(format!("{reason}: the webhook was deleted"))),
        _ => Err(DeliveryError::Rejected(reason)),
    }
}

fn migrated_chat_id(reply: &Reply) -> Option<i64> {
    serde_json::from_slice::<Value>(&reply.body).ok()?.pointer("/parameters/migrate_to_chat_id")?.as_i64()
}

/// Returns the retry delay from the body. Discord has it at the top level, with fractions; Telegram has it in
/// `parameters`.
fn retry_delay_in_body(reply: &Reply) -> Option<Duration> {
    let body: Value = serde_json::from_slice(&reply.body).ok()?;
    let seconds = body.get("retry_after").or(body.pointer("/parameters/retry_after"))?.as_f64()?;
    Some(Duration::from_secs_f64(seconds.clamp(0.0, MAX_RETRY_DELAY.as_secs_f64())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{message, target};

    const HOSTILE: &str = "<!channel> @everyone [a](http://b) *c* & 🙂";

    fn sent(service: &str, url: &str, message: &Message) -> (String, Value) {
        let target =
            target(service, url, |request| request.chat = if service == "telegram" { "-7" } else { "" }.into())
                .unwrap();
        let request = request(&target, target.url().unwrap(), message).unwrap();
        (request.url.to_string(), serde_json::from_slice(&request.body).unwrap())
    }

    #[test]
    fn user_text_is_escaped_for_each_chat_service() {
        let message = message(HOSTILE, 1);
        let (_, slack) = sent("slack", "https://slack.test/hook", &message);
        assert!(
            slack["text"].as_str().unwrap().contains("CRITICAL: &lt;!channel&gt; @everyone [a](http://b) *c* &amp; 🙂")
        );
        assert_eq!([&slack["mrkdwn"], &slack["parse"]], [&json!(false), &json!("none")]);

        let (url, discord) = sent("discord", "https://discord.test/hook?thread_id=5", &message);
        assert!(discord["content"].as_str().unwrap().contains(r"\<!channel\> \@everyone \[a\](http://b) \*c\*"));
        assert_eq!(
            (url.as_str(), &discord["allowed_mentions"]),
            ("https://discord.test/hook?thread_id=5&wait=true", &json!({"parse": []}))
        );

        let (url, telegram) = sent("telegram", "12:ab-C", &message);
        let text = telegram["text"].as_str().unwrap();
        assert!(text.contains(HOSTILE) && telegram.get("parse_mode").is_none());
        assert_eq!(telegram["entities"], json!([{"type": "pre", "offset": 0, "length": text.chars().count() + 1}]));
        assert_eq!(
            (url.as_str(), &telegram["chat_id"]),
            ("https://api.telegram.org/bot12:ab-C/sendMessage", &json!("-7"))
        );

        let (url, ntfy) = sent("ntfy", "https://me:pw@ntfy.test/base/ops/", &message);
        assert_eq!(
            (url.as_str(), &ntfy["topic"], &ntfy["priority"]),
            ("https://me:pw@ntfy.test/base/", &json!("ops"), &json!(4))
        );
    }

    #[test]
    fn a_long_message_keeps_each_limit_and_counts_what_it_leaves_out() {
        for what in ["<", "🙂", "\"", "a"].map(|c| c.repeat(400)) {
            let message = message(&what, 100);
            for (service, url, key, limit) in [
                ("slack", "https://a.test/", "text", MAX_SLACK_CHARS),
                ("discord", "https://a.test/", "content", MAX_DISCORD_CHARS),
                ("telegram", "1:a", "text", MAX_TELEGRAM_CHARS),
                ("ntfy", "https://a.test/b", "message", MAX_NTFY_BYTES),
            ] {
                let (_, body) = sent(service, url, &message);
                let text = body[key].as_str().unwrap();
                let named = text.matches("CRITICAL").count();
                assert!(named > 0 && text.contains(&format!("And {} more.", 100 - named)), "{service}: {text}");
                assert!(utf16_length(text) <= limit, "{service}");
                assert!(service != "ntfy" || (text.len() < 4096 && body.to_string().len() < 8192));
            }
        }
    }

    #[test]
    fn a_webhook_gets_these_keys() {
        let alert = json!({
            "state": "open", "kind": "node_down", "subject": "c", "deployment": null, "severity": "critical", "what": "c is down",
            "advice": "start it", "since": "1970-01-01T00:00:01Z", "until": null, "effects": ["db lacks"],
        });
        let text = "CRITICAL: c is down (since 1970-01-01T00:00:01Z)\n  symptom: db lacks\n  fix: start it";
        let expected =
            json!({"cluster": "prod", "sender": "a", "title": "[prod] c is down", "message": text, "alerts": [alert]});
        assert_eq!(sent("webhook", "http://a.test/", &message("c is down", 1)).1, expected);
    }

    #[test]
    fn retry_delay_is_read_from_responses_and_bodies_are_never_quoted() {
        let outcome_of = |service, status: u16, pause: Option<u64>, body: &'static str| {
            let reply = Reply {
                status: status.try_into().unwrap(),
                retry_after: pause.map(Duration::from_secs),
                body: body.into(),
                forward_proxy: None,
            };
            format!("{:?}", outcome(service, &reply))
        };
        let busy = |pause| format!("Err(Retryable(\"the server returned 429 Too Many Requests\", {pause}))");
        assert_eq!(outcome_of(Service::Slack, 429, Some(30), "inner"), busy("Some(30s)"));
        assert_eq!(outcome_of(Service::Discord, 429, Some(64), r#"{"retry_after": 64.5}"#), busy("Some(64.5s)"));
        assert_eq!(
            outcome_of(Service::Telegram, 429, None, r#"{"parameters": {"retry_after": 1e300}}"#),
            busy("Some(21600s)")
        );
        assert_eq!(outcome_of(Service::Ntfy, 429, None, r#"{"code": 42901}"#), busy("None"));
        assert_eq!(
            outcome_of(Service::Slack, 404, None, "inner"),
            "Err(Rejected(\"the server returned 404 Not Found\"))"
        );
        assert!(outcome_of(Service::Discord, 404, None, "").starts_with("Err(Gone("));
        assert!(
            outcome_of(Service::Webhook, 302, None, "")
                .contains("Rejected(\"the server returned 302 Found (redirects are not")
        );
        assert_eq!(outcome_of(Service::Discord, 204, None, ""), "Ok(())");
        assert_eq!(outcome_of(Service::Heartbeat, 200, None, "OK"), "Ok(())");
        assert!(
            outcome_of(Service::Heartbeat, 200, None, "OK (not found)")
                .contains("Rejected(\"the heartbeat service has no check")
        );
        let moved = r#"{"ok": false, "parameters": {"migrate_to_chat_id": -1001234}}"#;
        assert!(outcome_of(Service::Telegram, 400, None, moved).contains("--chat=-1001234"));
    }
}
