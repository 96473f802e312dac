//! Tests commands and Connect streams.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jaco_testkit::eventually;

use super::*;

const STREAM: (&str, &str) = ("content-type", "application/connect+json");

impl Fixture {
    async fn run(&self, sandbox: &v1::Sandbox, script: &str, headers: &[(&str, &str)]) -> Vec<Value> {
        let start =
            json!({ "process": { "cmd": "sh", "args": ["-c", script], "envs": { "WORD": "given" } }, "tag": "t" });
        self.request_agent(sandbox, "POST /process.Process/Start", &[&[STREAM], headers].concat(), framed(&start))
            .await
            .messages()
    }

    async fn wait_for_command_count(&self, sandbox: &v1::Sandbox, count: usize) {
        eventually("that many commands run", async || {
            let listed = self.call(sandbox, "process.Process/List", json!({})).await.json();
            listed["processes"].as_array().unwrap().len() == count
        })
        .await;
    }
}

fn printed(messages: &[Value], stream: &str) -> String {
    let chunks = messages.iter().filter_map(|message| message["event"]["data"][stream].as_str());
    String::from_utf8(chunks.flat_map(|chunk| STANDARD.decode(chunk).unwrap()).collect()).unwrap()
}

fn end(messages: &[Value]) -> &Value {
    assert_eq!(messages.last(), Some(&json!({})), "{messages:?}");
    &messages[messages.len() - 2]["event"]["end"]
}

#[tokio::test]
async fn a_command_takes_input_by_tag_and_reports_its_exit_code() {
    let fixture = Fixture::start().await;
    let sandbox = fixture.create(false).await;
    let feed = async {
        fixture.wait_for_command_count(&sandbox, 1).await;
        let input = json!({ "process": { "tag": "t" }, "input": { "stdin": STANDARD.encode("typed") } });
        assert_eq!(fixture.call(&sandbox, "process.Process/SendInput", input).await.status, 200);
        fixture.call(&sandbox, "process.Process/CloseStdin", json!({ "process": { "tag": "t" } })).await;
    };
    let (messages, ()) = tokio::join!(fixture.run(&sandbox, "cat; echo $WORD >&2; exit 3", &[]), feed);
    assert!(messages[0]["event"]["start"]["pid"].is_u64());
    assert_eq!([printed(&messages, "stdout"), printed(&messages, "stderr")], ["typed", "given\n"]);
    assert_eq!((&end(&messages)["exitCode"], &end(&messages)["exited"]), (&json!(3), &json!(true)));

    let kill = json!({ "process": { "tag": "t" }, "signal": "SIGNAL_SIGKILL" });
    assert_eq!(fixture.call(&sandbox, "process.Process/SendSignal", kill).await.json()["code"], "not_found");
}

#[tokio::test]
async fn a_killed_command_mentions_memory_as_a_possible_cause() {
    let fixture = Fixture::start().await;
    let messages = fixture.run(&fixture.create(false).await, "kill -9 $$", &[]).await;
    assert!(end(&messages)["error"].as_str().unwrap().contains("memory") && end(&messages)["exited"] == false);
}

#[tokio::test]
async fn a_command_with_endless_output_is_killed_at_its_timeout() {
    let fixture = Fixture::start().await;
    let sandbox = fixture.create(false).await;
    let messages = fixture.run(&sandbox, "exec yes", &[("connect-timeout-ms", "50")]).await;
    assert_eq!(messages.last().unwrap()["error"]["code"], "deadline_exceeded");
    fixture.wait_for_command_count(&sandbox, 0).await;
}

#[tokio::test]
async fn a_client_that_follows_a_command_learns_that_the_sandbox_was_removed() {
    let fixture = Fixture::start().await;
    let sandbox = fixture.create(false).await;
    let remove = async {
        fixture.wait_for_command_count(&sandbox, 1).await;
        fixture.sandboxes.remove(&sandbox.id, &Requester::local()).await.unwrap();
    };
    let (messages, ()) = tokio::join!(fixture.run(&sandbox, "exec cat", &[]), remove);
    let error = &messages.last().unwrap()["error"];
    assert!(error["code"] == "unavailable" && error["message"].as_str().unwrap().contains("was killed"), "{error}");
}

#[tokio::test]
async fn a_malformed_stream_gets_a_descriptive_error() {
    let fixture = Fixture::start().await;
    let sandbox = fixture.create(false).await;
    let complete = framed(&json!({ "process": { "cmd": "true" } }));
    for (body, words) in [
        (Vec::new(), "no message"),
        (complete[..complete.len() - 1].to_vec(), "ends in the middle of a message"),
        ([&[1], &complete[1..]].concat(), "compressed"),
        ([&[0, 255, 255, 255, 255], &[b' '; 4 << 20][..]].concat(), "at most 4 MiB"),
        (framed(&json!({ "process": { "cmd": "no-such-program" } })), "executable no-such-program not found"),
    ] {
        let messages = fixture.request_agent(&sandbox, "POST /process.Process/Start", &[STREAM], body).await.messages();
        assert!(messages.len() == 1 && messages[0]["error"]["code"] == "invalid_argument", "{messages:?}");
        assert!(messages[0].to_string().contains(words), "{messages:?}");
    }
}
