"""Drives Debian's Firefox over Marionette. Playwright needs commands that only its own builds have."""

import json
import socket
from contextlib import suppress
from pathlib import Path

from harness import program
from marionette_driver import By, errors
from marionette_driver.marionette import Marionette
from nodes import Launcher, free_port, wait_for

# The page may draw an element anew between finding and using it.
NOT_YET = (errors.NoSuchElementException, errors.StaleElementException)

# A card that arrives may move the element away from under the mouse. Such a click is swallowed, and made again.
AIM = """const [element] = arguments;
element.scrollIntoView({ block: "center" });
const { dataset } = document.documentElement;
dataset.missed = "yes";
const check = (event) => {
    if (element.contains(event.target)) return delete dataset.missed;
    event.preventDefault();
    event.stopImmediatePropagation();
};
window.addEventListener("click", check, { capture: true, once: true });"""


class Firefox:
    """One tab without a window. The launcher stops it, and its profile and downloads are in the launcher's folder."""

    def __init__(self, launcher: Launcher) -> None:
        binary, port, home = program("firefox-esr"), free_port(), launcher.directory / "firefox"
        self.downloads = home / "downloads"
        self.downloads.mkdir(parents=True)
        preferences = {
            "marionette.port": port,
            "browser.download.folderList": 2,
            "browser.download.dir": str(self.downloads),
            # Without names, it reaches none of Mozilla's services.
            "network.dns.disabled": True,
            "network.proxy.type": 0,
        }
        lines = (f'user_pref("{name}", {json.dumps(value)});\n' for name, value in preferences.items())
        (home / "user.js").write_text("".join(lines))
        command = (f"HOME={home}", binary, "--headless", "--marionette", "--profile", home)
        launcher.start("firefox", f"127.0.0.1:{port}", *command, program=Path(program("env")))
        wait_for("Firefox", lambda: socket.create_connection(("127.0.0.1", port))).close()
        self.tab = Marionette(port=port)
        self.tab.start_session()

    def click(self, selector: str, by: str = By.CSS_SELECTOR) -> None:
        def has_clicked() -> bool:
            with suppress(*NOT_YET):
                element = self.tab.find_element(by, selector)
                self.tab.execute_script(AIM, [element])
                # WebDriver's own click refuses the groups of an SVG, such as the cells of the board.
                self.tab.actions.sequence("pointer", "mouse", {"pointerType": "mouse"}).click(element).perform()
                return not self.tab.execute_script("return document.documentElement.dataset.missed")
            return False

        wait_for(selector, has_clicked)

    def follow(self, text: str) -> None:
        self.click(text, By.LINK_TEXT)

    def sees(self, text: str) -> None:
        def has_text() -> bool:
            return text in self.tab.execute_script("return document.body?.innerText ?? ''")

        try:
            wait_for(text, has_text)
        except AssertionError as error:
            error.add_note(self.tab.execute_script("return `${location.hash}\\n${document.body?.innerText}`"))
            raise

    def sign_in(self, key: str) -> None:
        self.sees("Use a key")
        self.click("dialog input")
        self.tab.find_element(By.CSS_SELECTOR, "dialog input").send_keys(key)
        self.click("dialog .primary")
