// Uses the dashboard of a cluster of three, from host1. The argument is the address of host3, which must die once the file `kill` exists.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { writeFileSync } = require("node:fs");
const { createServer, get } = require("node:http");
const { jaco, judge, open, output, run, sees, startRelay } = require("./browser.cjs");

const PAGES = {
  overview: ["/", "Deployments"],
  deployment: ["/deployments/store", "store/data"],
  revision: ["/deployments/store/revisions/2", "environment.THEME"],
  logs: ["/logs?deployment=store", "gift wrap"],
  nodes: ["/nodes", "leader"],
  routes: ["/routes", "store.test"],
  sandboxes: ["/sandboxes", "Sandboxes"],
  images: ["/images", "Images"],
  backups: ["/backups", "jaco backup init"],
  alerts: ["/alerts", "jaco alert add"],
  audit: ["/audit", "apply"],
  question: ["/actions/rollback?target=store&to=1", "What will change"],
};
let page;

const apply = (...variables) => jaco("apply", "store", ...variables.flatMap((one) => ["-e", one]));
const settled = () => jaco("apply", "store", "-e", "RELEASE=1", "--wait");
const service = (name) => page.locator(".service", { has: page.getByRole("heading", { name, exact: true }) });

async function act(button, command, on = page) {
  await on.getByLabel(button, { exact: true }).first().click();
  await sees(on, command);
  await on.locator("button.primary").click();
  await on.waitForURL((url) => !url.pathname.startsWith("/actions/"));
}

async function relayAs(name, role, server) {
  const { token } = JSON.parse(await jaco("token", "issue", "--name", name, "--role", role, "-o", "json"));
  return startRelay(["--server", `${server}:7000`], { JACO_TOKEN: token });
}

async function aLinkLogsOneBrowserIn() {
  const link = await startRelay();
  page = await open(link);
  await sees(page, "No deployments yet");
  await judge(page, "empty");
  const second = await open(link);
  await sees(second, "Each link works only once");
  assert.equal((await second.goto("/")).status(), 401);
  await second.close();
}

async function aDeployShowsWithoutAReload() {
  await settled();
  await jaco("apply", "store", "-e", "RELEASE=1", "-e", "THEME=dark", "--wait");
  setInterval(() => get("http://127.0.0.1/", { headers: { host: "store.test" } }, (answer) => answer.resume()), 500).unref();
  await sees(page, /The cluster is healthy.*5 of 5 replicas running/);
}

async function eachPageIsWholeAlsoWithoutScripts() {
  const plain = await open(await startRelay(), { javaScriptEnabled: false });
  await plain.waitForURL("/");
  for (const [name, [address, text]] of Object.entries(PAGES)) {
    assert.equal((await plain.goto(address)).status(), 200, address);
    assert.ok((await plain.innerText("main")).includes(text), address);
    await page.goto(address);
    await judge(page, name);
  }
  await plain.close();
}

async function linesStayTextAndFollow() {
  await page.goto("/logs");
  await page.getByLabel("Text").fill("<B onclick");
  await page.keyboard.press("Enter");
  await page.waitForURL(/text=/);
  const lines = page.locator("#lines samp");
  await lines.nth((await lines.count()) + 3).waitFor();
  const expected = (_, index) => `order ${index + 1} has left: <b onclick=alert(1)>gift wrap</b>`;
  const shown = await lines.allTextContents();
  assert.deepEqual(shown, shown.map(expected));
}

async function theCauseOfACrashIsOneClickAway() {
  const receiver = createServer((_, answer) => answer.end()).listen(0, "127.0.0.1").unref();
  await once(receiver, "listening");
  writeFileSync("url", `http://127.0.0.1:${receiver.address().port}/`);
  await jaco("alert", "add", "webhook", "--file", "url");
  await page.goto("/");
  await jaco("apply", "billing");
  await page.getByRole("link", { name: "billing", exact: true }).click();
  await sees(page, /reading <settings>.*KeyError: 'DATABASE_URL'/s);
  await judge(page, "crash");
}

async function servicesAreChanged() {
  await page.goto("/deployments/store");
  await act("Run store/report", "jaco job run store/report");
  await sees(page, /report.*succeeded/);
  await page.getByLabel("Replicas of store/web").fill("2");
  await act("Scale store/web", "jaco scale store/web=2");
  await service("web").getByText("2 of 2").waitFor();
  await act("Stop store/worker", "jaco stop store/worker");
  await service("worker").getByText("0 of 0").waitFor();
  await act("Start store/worker", "jaco start store/worker");
  await service("worker").getByText("1 of 1").waitFor();
  await act("Roll back store", "jaco rollback store --to 4");
  await service("worker").getByText("0 of 0").waitFor();
  await settled();
  await act("Restart store/worker", "jaco restart store/worker");
  await sees(page, /Revision 7\s*active\s*restart/);
}

async function aRolloutIsPausedAndAborted() {
  await apply("RELEASE=2", "MONITOR=5m");
  await act("Pause store/web", "jaco rollout pause store/web");
  await page.locator(".rollout", { hasText: "paused" }).waitFor();
  await judge(page, "rollout");
  await act("Resume store/web", "jaco rollout resume store/web");
  await page.locator(".rollout", { hasText: "in progress" }).waitFor();
  await act("Abort store/web", "jaco rollout abort store/web");
  await sees(page, /Revision 8\s*aborted/);
}

async function aChartLeadsToTheLogsOfItsMinute() {
  await page.goto("/charts");
  await sees(page, "node host2");
  await judge(page, "charts-of-nodes");
  await page.goto("/charts?deployment=store&period=10m");
  const chart = page.locator("section", { hasText: "service store/worker" }).locator(".chart").first();
  await chart.locator(".deploy").first().waitFor({ state: "attached" });
  await judge(page, "charts");
  await chart.locator("svg a").nth(54).dispatchEvent("click");
  await page.waitForURL(/service=worker&since=.*&until=/);
  assert.equal(await page.getByRole("alert").count(), 0);
}

// Through the ingress of this host, whose certificate only curl checks.
async function aPhoneAndAScriptUseTheDomain() {
  writeFileSync("internal.crt", await jaco("certificate", "authority", "--domains", "lan"));
  await jaco("cluster", "set", "dashboard_domain=jaco.lan", "dashboard_tls=internal", "dashboard_api=true");
  const token = (await jaco("token", "issue", "--name", "phone", "--role", "deployer", "-q")).trim();
  writeFileSync("header", `Authorization: Bearer ${token}`);
  const curl = async (...words) => JSON.parse(await output("curl", "-sS", "--noproxy", "*", "-H", "@header", ...words));
  const atDomain = ["--cacert", "internal.crt", "--resolve", "jaco.lan:443:127.0.0.1", "--retry", "20", "--retry-all-errors"];
  // It is tried again until the certificate is issued.
  const dryRun = await curl(...atDomain, "--retry-delay", "1", "-d", '{"to": 1, "dry_run": true}', "https://jaco.lan/api/v1/rollback/store");
  assert.deepEqual(dryRun, JSON.parse(await jaco("rollback", "store", "--to", "1", "--dry-run", "-o", "json")));
  const { routes } = await curl("--cacert", "/var/lib/jaco/node/ca.crt", `https://${process.argv[2]}:7000/api/v1/status/store`);
  assert.deepEqual(routes, JSON.parse(await jaco("status", "store", "-o", "json")).routes);

  const link = (await jaco("ui", "--link", "-q", "--server", `${process.argv[2]}:7000`, { JACO_TOKEN: token })).trim();
  const phone = await open(link, { ignoreHTTPSErrors: true });
  await sees(phone, /phone\s*deployer.*Deployments/s);
  await judge(phone, "domain");
  await phone.goto("/deployments/store");
  await act("Run store/report", "jaco job run store/report", phone);

  const plain = await open("https://jaco.lan/", { ignoreHTTPSErrors: true, javaScriptEnabled: false });
  const type = async (usedLink) => {
    await plain.getByLabel("Login code").fill(usedLink.split("#")[1].toLowerCase());
    await plain.keyboard.press("Enter");
  };
  await type(link);
  await sees(plain, "invalid, already used, or more than a minute old");
  await type(await jaco("ui", "--link", "-q"));
  await plain.getByRole("button", { name: "Log out" }).click();
  await sees(plain, "Log in to JACO");
  assert.equal((await plain.goto("/")).status(), 401);

  await jaco("token", "revoke", "phone");
  await sees(phone, "Your session has ended");
  assert.equal((await phone.reload()).status(), 401);
  await judge(phone, "login");
  await Promise.all([phone.close(), plain.close()]);
}

async function imagesAndCertificatesAreListed() {
  await jaco("push", "jaco.test/web:1");
  await page.goto("/images");
  await sees(page, /jaco.test\/web:1.*unused/s);
  await judge(page, "an-image");
  await page.goto("/routes");
  await sees(page, /jaco.lan\s*issued/);
  await judge(page, "a-certificate");
}

async function anAlertIsSilenced() {
  await page.goto("/alerts");
  // Its service has had to fail three times, and then the alert waits: together more than a minute.
  await page.getByLabel("Silence billing/api").waitFor({ timeout: 120000 });
  await act("Silence billing/api", "jaco alert silence billing/api --for 4h");
  await sees(page, "silenced");
  await judge(page, "silence");
  await act("End silence billing/api", "jaco alert silence billing/api --end");
}

async function aNodeIsDrained() {
  await page.goto("/nodes");
  await act("Drain host3", "jaco node drain host3");
  await page.locator("tbody", { hasText: "host3" }).getByText("0 of 0").waitFor();
  await act("Uncordon host3", "jaco node uncordon host3");
  await page.getByLabel("Drain host3").waitFor();
}

async function aViewerIsRefusedAndThenRevoked() {
  const viewer = await open(await relayAs("onlooker", "viewer", process.argv[2]));
  await sees(viewer, "onlooker");
  await viewer.goto("/actions/stop?target=store");
  await viewer.locator("button.primary").click();
  await sees(viewer, "onlooker has the viewer role");
  await judge(viewer, "refusal");
  await viewer.goto("/deployments/store");
  await jaco("token", "revoke", "onlooker");
  await sees(viewer, "Your session has ended");
  assert.equal((await viewer.reload()).status(), 401);
  await judge(viewer, "revoked");
  await viewer.close();
}

async function aNodeDiesWhileItsPageIsOpen() {
  const onHost3 = await open(await relayAs("watcher", "viewer", process.argv[2]));
  await sees(onHost3, "Deployments");
  await page.goto("/");
  writeFileSync("kill", "");
  await sees(page, /host3 is down.*Suggested fix/s);
  await judge(page, "troubled");
  await sees(onHost3, "The connection is lost");
  await judge(onHost3, "lost");
}

run([
  aLinkLogsOneBrowserIn,
  aDeployShowsWithoutAReload,
  linesStayTextAndFollow,
  eachPageIsWholeAlsoWithoutScripts,
  theCauseOfACrashIsOneClickAway,
  servicesAreChanged,
  aRolloutIsPausedAndAborted,
  aChartLeadsToTheLogsOfItsMinute,
  aPhoneAndAScriptUseTheDomain,
  imagesAndCertificatesAreListed,
  anAlertIsSilenced,
  aNodeIsDrained,
  aViewerIsRefusedAndThenRevoked,
  aNodeDiesWhileItsPageIsOpen,
]);
