"""Headless Chromium. A tab fails its test on any script error, console error, dialog or violation of the content security policy."""

import contextlib
import pathlib
import re
import shutil
import time
from collections.abc import Callable, Iterator
from typing import Any

from playwright.sync_api import expect, sync_playwright

from console.deployment import PASSWORD, TOOLS
from harness.report import DEADLINE

FLAGS = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync",
         "--no-proxy-server"]
AXE = (TOOLS / "node_modules/axe-core/axe.min.js").read_text()
REPORT_VIOLATIONS = "document.addEventListener('securitypolicyviolation', e => console.error(`CSP: ${e.violatedDirective} ${e.blockedURI}`))"
# A page gives each source of data 2 s, and says so if one is missing.
INCOMPLETE = re.compile(r"Could not (load|read|plan)|(are|may be) missing|is (partly )?unknown:|Some offsets are unknown|as of .+ ago:|no answer from"
                        r"|The scan stopped early")
READ_TABLE = """label => {
  const table = [...document.querySelectorAll("table")].find(table => table.ariaLabel === label);
  const cells = row => [...row.cells].map(cell => cell.textContent.trim());
  return table ? [...table.tBodies[0].rows].map(row => Object.fromEntries(cells(row).map((text, n) => [cells(table.tHead.rows[0])[n], text]))) : [];
}"""
RUN_AXE = """async options => (await axe.run(document, {preload: false, resultTypes: ["violations"], ...options})).violations
  .filter(found => ["serious", "critical"].includes(found.impact)).map(found => `${found.id}: ${found.nodes[0].html.slice(0, 200)}`)"""


def number(text: str) -> int:
    return int(text.replace(",", ""))


class Tab:
    def __init__(self, page: Any, root: str, reloads: bool) -> None:
        self.page, self.root, self.reloads = page, root, reloads
        self.errors: list[str] = []
        # Chromium says this for plain HTTP to any address but loopback.
        self.tolerated = ["The Cross-Origin-Opener-Policy header has been ignored"]
        self.page.on("console", lambda message: self.errors.append(f"{message.text} at {message.location['url']}") if message.type == "error" else None)
        self.page.on("pageerror", lambda error: self.errors.append(str(error)))
        self.page.on("dialog", lambda dialog: self.errors.append(f"a dialog: {dialog.message}"))

    def tolerate_status(self, status: int) -> None:
        """Chromium logs every response with an error status."""
        self.tolerated.append(f"Failed to load resource: the server responded with a status of {status} ")

    def open(self, path: str, status: int = 200) -> Tab:
        if status >= 400:
            self.tolerate_status(status)
        response = self.complete(self.page.goto(self.root + path))
        assert response.status == status, f"{path} has status {response.status}: {self.page.inner_text('body')[-400:]}"
        return self

    def click(self, name: str, role: str = "link", status: int = 200) -> None:
        """Follows a link or submits a form."""
        if status >= 400:
            self.tolerate_status(status)
        with self.page.expect_navigation() as navigation:
            self.page.get_by_role(role, name=name, exact=True).last.click()
        response = self.complete(navigation.value)
        assert response.status == status, f"{name} leads to status {response.status}: {self.text()[:600]}"

    def complete(self, response: Any) -> Any:
        """Reloads a page while it says that it is incomplete, which a stall of a healthy broker can cause. Never repeats a POST."""
        deadline = time.monotonic() + DEADLINE
        while self.reloads and response.request.method == "GET" and (said := INCOMPLETE.search(self.text("body"))):
            assert time.monotonic() < deadline, f"{self.page.url} stays incomplete: {said.string[said.start():][:400]}"
            self.tolerate_status(503)
            self.page.wait_for_timeout(200)
            response = self.page.reload()
        return response

    def fill(self, **fields: str) -> None:
        for name, value in fields.items():
            control = self.page.locator(f"#f-{name.rstrip('_')}")
            if control.evaluate("control => control.tagName") == "SELECT":
                control.select_option(value)
            else:
                control.fill(value)

    def submit(self, button: str, status: int = 200, **fields: str) -> None:
        self.fill(**fields)
        self.click(button, "button", status)

    def sign_in(self, user: str) -> Tab:
        self.open("/login").submit("Sign in", user=user, password=PASSWORD)
        return self

    def has(self, role: str, name: str) -> bool:
        return bool(self.page.get_by_role(role, name=name, exact=True).count())

    def text(self, selector: str = "main") -> str:
        return str(self.page.locator(selector).first.text_content())

    def table(self, label: str) -> list[dict[str, str]]:
        return list(self.page.evaluate(READ_TABLE, label))

    def stat(self, label: str) -> str:
        return self.text(f'[data-stat="{label}"] .value').strip()

    def command(self) -> str:
        return self.text("#equivalent code")

    def shows(self, pattern: str, selector: str = "main") -> None:
        """Waits for the page to update itself."""
        expect(self.page.locator(selector)).to_contain_text(re.compile(pattern), timeout=DEADLINE * 1000)

    def until(self, what: str, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + DEADLINE
        while not condition():
            assert time.monotonic() < deadline, f"still not: {what}: {' '.join(self.text().split())[:800]}"
            self.page.wait_for_timeout(100)

    def audit(self, screenshot: pathlib.Path | None = None) -> None:
        """axe-core in both colour schemes, which differ only in contrast; then the width of a phone."""
        self.page.evaluate(AXE)
        schemes: dict[str, dict[str, object]] = {"dark": {"runOnly": ["color-contrast", "link-in-text-block"]}, "light": {}}
        for scheme, options in schemes.items():
            self.page.emulate_media(color_scheme=scheme)
            violations = self.page.evaluate(RUN_AXE, options)
            assert not violations, f"{self.page.url} in {scheme}: {violations}"
            if screenshot:
                self.page.screenshot(path=f"{screenshot}-{scheme}.png", caret="initial")
        size = self.page.viewport_size
        self.page.set_viewport_size({"width": 1200, "height": 700})
        overflowing = self.page.locator(".table").evaluate_all(
            "tables => tables.filter(t => t.scrollWidth > t.clientWidth).map(t => t.ariaLabel)"
        )
        assert not overflowing, f"{self.page.url}: the tables {overflowing} do not fit into 1,200 pixels"
        self.page.set_viewport_size({"width": 375, "height": 700})
        width = self.page.evaluate("document.documentElement.scrollWidth")
        if screenshot:
            self.page.screenshot(path=f"{screenshot}-phone.png", caret="initial", full_page=True)
        self.page.set_viewport_size(size)
        assert width <= 375, f"{self.page.url} is {width} pixels wide on a phone"

    def check(self) -> None:
        errors = [error for error in self.errors if not error.startswith(tuple(self.tolerated))]
        assert not errors, errors[:5]


class Chromium:
    def __init__(self, browser: Any) -> None:
        self.browser = browser

    @contextlib.contextmanager
    def tab(self, root: str, user: str | None = None, reloads: bool = False) -> Iterator[Tab]:
        """With cookies and a cache of its own. `reloads`: see Tab.complete."""
        context = self.browser.new_context(viewport={"width": 1360, "height": 900}, reduced_motion="reduce", timezone_id="Asia/Kolkata")
        try:
            context.set_default_timeout(DEADLINE * 1000)
            context.add_init_script(REPORT_VIOLATIONS)
            tab = Tab(context.new_page(), root, reloads)
            yield tab.sign_in(user) if user else tab
            tab.check()
        finally:
            context.close()


@contextlib.contextmanager
def chromium() -> Iterator[Chromium]:
    executable = shutil.which("chromium")
    assert executable, "chromium is not on PATH"
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=executable, args=FLAGS)
        try:
            yield Chromium(browser)
        finally:
            browser.close()
