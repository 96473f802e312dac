// Logs in at the provider of sso-provider.cjs with Chromium, and prints the text of the page on which the login ends.
// Usage: node sso-login.cjs USER URL NODE_ADDRESS    the URL is the dashboard's, or the link that `jaco login` prints
const { chromium } = require("playwright-core");

const [user, url, node] = process.argv.slice(2);

async function main() {
  const rules = `--host-resolver-rules=MAP jaco.example.org ${node}, MAP fonts.googleapis.com ~NOTFOUND`;
  const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-proxy-server", rules] });
  try {
    const page = await browser.newPage({ ignoreHTTPSErrors: true });
    await page.goto(url);
    if (page.url().startsWith("https://jaco.example.org")) await page.getByRole("link", { name: "Log in with corp" }).click();
    await page.locator("[name=login]").fill(user);
    await page.locator("[name=password]").fill("any");
    await page.getByRole("button", { name: "Sign-in" }).click();
    await page.getByRole("button", { name: "Continue" }).click();
    await page.getByText(/Log out|no rule lets|login failed|close this page/i).waitFor();
    console.log(await page.locator("body").innerText());
  } finally {
    await browser.close();
  }
}

main();
