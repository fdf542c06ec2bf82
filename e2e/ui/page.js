// Checks one scene of TestStatusPage in Chromium, and writes screenshots to the working directory.
//
// usage: node page.js SCENE URL
import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { chromium } from "playwright-core";

const [scene, root] = process.argv.slice(2);
const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--host-resolver-rules=MAP evil.test 127.0.0.1"] });
const page = await browser.newPage();
page.setDefaultTimeout(180_000);
const faults = [];
page.on("pageerror", (e) => faults.push(e.message));
// Chromium also logs the statuses that the scenes expect, and the foreign host.
page.on("console", (m) => m.type() === "error" && !/^Failed to load|untrustworthy/.test(m.text()) && faults.push(m.text()));
page.on("request", (r) => r.isNavigationRequest() || r.url().startsWith(root) || r.url().endsWith("favicon.ico") || faults.push(r.url()));

const shows = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const open = async (url, status = 200) => assert.equal((await page.goto(new URL(url, root).href)).status(), status, url);

async function check() {
  assert.doesNotMatch(await page.content(), /swordfish|ZgotmplZ/);
  assert.equal(await page.locator("main script, main img").count(), 0);
  const isAboutLostNode = (note) => ["broken", "limited"].includes(scene) && note.startsWith("The ended pods of node n3 are missing");
  assert.deepEqual((await page.locator(".note").allTextContents()).filter((note) => !isAboutLostNode(note)), []);
  assert.equal(await page.evaluate(() => "hacked" in window), false);
}

async function shoot(name) {
  await check();
  for (const [width, colorScheme] of [[390, "light"], [1440, "dark"], [1440, "light"]]) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: `${scene}-${name}-${width}-${colorScheme}.png`, fullPage: true, caret: "initial" });
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width, "the page scrolls sideways");
  }
}

const scenes = {
  async empty() {
    await shows("h1", "No problems");
    await shoot("overview");
    await open("/WRONGTOKEN/", 403);
    await open(root.replace("127.0.0.1", "evil.test"), 403);
    await open("Deployment/default/none", 404);
  },
  async healthy() {
    await shows("#claims tr", /data-db-0.*[34]\d %.* ago/s);
    await shows("#applications a[href='https://photos.home.arpa/']");
    await shows("#certificates", "photos.home.arpa");
    await shoot("overview");
    const links = await page.locator("main a[href^='/']").evaluateAll((all) => all.map((a) => a.href));

    // The keyboard's focus survives an update.
    for (let i = 0; (await page.evaluate(() => document.activeElement.textContent)) !== "photos"; i++) {
      assert(i < 30);
      await page.keyboard.press("Tab");
    }
    execSync("wherry -n home scale deployment/photos --replicas=3");
    await shows("#applications tr", /photos.*3 of 3/s);
    await page.keyboard.press("Enter");
    await shows("#log", /<script>window.hacked.*request/s);
    await shows("#log", `request ${Number((await page.textContent("#log")).match(/(\d+)\s*$/)[1]) + 2}`);
    await shows("#annotations", "<script>window.hacked");
    await shows("#events", "ScalingReplicaSet");
    await shows("#usage figure", /Memory[\d.]+ [KM]iB/);
    assert.equal(await page.locator("#revisions tbody tr").count(), 2);
    await shoot("workload");
    await page.locator("#pods td a").first().click();
    await shows("nav", "Machines");
    await shoot("node");
    for (const link of [...links, "Pod/home/db-0"]) {
      await open(link);
      await check();
    }
  },
  async broken() {
    await shows("#problems", "exit code 3");
    await shows("#problems", "node n3");
    await shoot("overview");
    await page.getByText("deployment media/movies").click();
    await shows("#log", "cannot open library.db");
    await shoot("workload");
    await open("Deployment/media/music");
    await shows(".problem li", "node n3");
    await shoot("chain");
  },
  async limited() {
    await shows("#applications", "photos");
    assert.doesNotMatch(await page.innerText("main"), /media|kube-system|Machines|\b[nc][123]\b/);
    await shoot("overview");
    await open("Deployment/home/photos");
    await check();
    await open("Deployment/media/movies", 404);
    await open("Node/n1", 404);
  },
  async large() {
    await shoot("overview");
    await open("Deployment/media/workers");
    assert.equal(await page.locator("#pods tbody tr").count(), 300);
    await shoot("workload");
  },
};

try {
  await open(root);
  await scenes[scene]();
  assert.deepEqual(faults, []);
} catch (e) {
  console.error(e, faults, await page.innerText("body"));
  process.exitCode = 1;
}
await browser.close();
