//! Implements `ui --link` and `ui --log-out`, which log browsers in to and out of the dashboard domain.

use jaco_client::{Client, secrets};
use jaco_proto::v1::{EndLoginsRequest, IssueLinkRequest};

use crate::command::NORMAL_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::text::one_line;
use crate::view::facts::{DashboardLink, EndedLogins};
use crate::view::simple::Sentence;

pub(super) async fn link(client: &Client, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let code = secrets::new_login_code()?;
    let request = IssueLinkRequest { code_hash: code.hash().to_string() };
    let response = client.issue_link(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    let domain = one_line(&response.domain);
    if !response.certificate_problem.is_empty() {
        invocation.warn(&format!("{domain} has no certificate yet: {}", one_line(&response.certificate_problem)));
    }
    invocation.note(
        "This link logs in one browser and expires in a minute. You can also enter the code that follows the # on \
         the login page.",
    );
    let url = format!("https://{domain}/login#{}", code.reveal());
    invocation.printer().show(&Sentence::new(url.clone(), &url, &DashboardLink { url: url.clone() }))
}

pub(super) async fn log_out(client: &Client, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let ended = client.end_logins(EndLoginsRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?.ended;
    let text = match ended {
        0 => "No browser is logged in with your identity.".to_owned(),
        1 => "Logged out 1 browser.".to_owned(),
        _ => format!("Logged out {ended} browsers."),
    };
    invocation.printer().show(&Sentence::new(text, ended, &EndedLogins { ended }))
}
