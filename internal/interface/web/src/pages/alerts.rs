//! Shows the firing alerts, the silences and the notification targets.

use jaco_proto::v1;
use jaco_types::UserError;
use maud::{Markup, html};

use crate::action::Verb;
use crate::components::{
    ACTIONS, Row, Tone, empty_state, formatted_message, relative_time, section, state, table, text, truncation_notice,
};
use crate::request_context::{RequestContext, UserContext, deadline};

const MAX_ROWS: usize = 200;
/// The duration of a silence. It matches the interval at which an alert is repeated.
const SILENCE_HOURS: u32 = 4;

pub(super) async fn load(context: &RequestContext) -> Result<Markup, UserError> {
    Ok(render(&context.user, &context.client.alert_list(v1::ListRequest::default(), deadline()).await?))
}

fn render(user: &UserContext, list: &v1::AlertList) -> Markup {
    let now_ms = user.now_ms;
    let alert = |alert: &v1::Alert| {
        let (tone, label) = match alert.is_critical {
            _ if alert.is_silenced => (Tone::Off, "silenced"),
            true => (Tone::Bad, "critical"),
            false => (Tone::Warning, "warning"),
        };
        let silence = Verb::Silence { hours: SILENCE_HOURS }.on(&alert.subject);
        let button = html! { @if !alert.is_silenced { (silence.button(user)) } };
        [
            formatted_message(&alert.what),
            state(tone, label),
            relative_time(alert.since_ms, now_ms),
            text(alert.told.join(", ")),
            button,
        ]
    };
    let silence = |silence: &v1::AlertSilence| {
        let button = Verb::EndSilence.on(&silence.subject).button(user);
        [text(&silence.subject), relative_time(silence.until_ms, now_ms), text(&silence.identity), button]
    };
    let target = |target: &v1::AlertTarget| {
        let condition =
            if target.failure.is_empty() { state(Tone::Good, "no failures") } else { state(Tone::Bad, "failing") };
        let cells = [text(&target.name), condition, text(&target.service), relative_time(target.added_at_ms, now_ms)];
        Row { cells, note: (!target.failure.is_empty()).then(|| formatted_message(&target.failure)) }
    };
    html! {
        h1 { "Alerts" }
        div.card {
            @if list.targets.is_empty() {
                (empty_state("No alert targets are configured, so nobody is notified of problems. \
                        Add Slack, Discord, ntfy, Telegram, email or a webhook:", "jaco alert add ntfy"))
            } @else if list.alerts.is_empty() {
                (empty_state("No alerts are firing. A problem fires an alert if it persists.", ""))
            } @else {
                (table(["Alert", "State", "Started", "Sent to", ACTIONS], list.alerts.iter().take(MAX_ROWS).map(alert)))
                (truncation_notice(list.alerts.len(), MAX_ROWS, "jaco alert list"))
            }
        }
        @if !list.silences.is_empty() {
            (section("Silences", &table(["Subject", "Expires", "Created by", ACTIONS], list.silences.iter().map(silence))))
        }
        @if !list.targets.is_empty() {
            (section("Notification targets", &table(["Target", "State", "Type", "Added"], list.targets.iter().map(target))))
        }
    }
}
