"""People who use the login service at the same time, until standard input ends.

Usage: people.py http://HOST:PORT,… PEOPLE

The calls go to the processes of the service in turn. The first one is the origin.

Each person goes through everything that the service offers, again and again with a new
account. Prints "ready" once every person is through, and one JSON object at the end.
`rounds` counts the accounts, and `slowest_s` has the longest time of each call in seconds.

The realm has to lock accounts after three failures, and to have an index of names.
"""

import collections
import itertools
import json
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from authenticator import Authenticator

Json = dict[str, Any]


class People:
    """Persons who share what they have measured."""

    def __init__(self, processes: str) -> None:
        self.origin = processes.split(",")[0]
        self.processes = itertools.cycle(processes.split(","))
        self.rounds = 0
        self.slowest = collections.defaultdict[str, float](float)
        self.lock = threading.Lock()
        self.ended = threading.Event()

    def post(self, name: str, /, refusal: str = "", **fields: Any) -> Json:
        """Calls the service, which has to refuse for one of these reasons, or to succeed."""
        began = time.monotonic()
        headers = {"Content-Type": "application/json"}
        body = json.dumps(fields).encode()
        request = Request(f"{next(self.processes)}/{name}", body, headers)
        try:
            with urlopen(request, timeout=120) as response:
                answer: Json = json.load(response)
        except HTTPError as error:
            answer = json.load(error)
        took = time.monotonic() - began
        with self.lock:
            self.slowest[name] = max(self.slowest[name], round(took, 1))
        assert answer.get("reason", "") in refusal.split("|"), (name, answer)
        return answer

    def go_through_everything(self) -> None:
        word = uuid.uuid4().hex
        email, new_email = f"{word}@example.com", f"{word}@example.org"
        right = {"email": email, "password": "correct horse"}
        wrong = {"email": email, "password": "battery staple"}

        code = self.post("sign_up", email=email, name=f"Ada {word}")["code"]
        self.post("set_password", "WRONG_CODE", code=code.split("-")[0], password="a")
        self.post("set_password", code=code, password=right["password"])
        self.post("set_password", "VERIFICATION_CODE_USED", code=code, password="a")
        self.post("log_in", "LOGIN_FAILED", **wrong)
        first = self.post("log_in", **right)
        account, token = first["account"], first["refresh_token"]
        newer = self.post("refresh", refresh_token=token)["refresh_token"]
        # After an election, the ten seconds for two racing tabs may be over.
        self.post("refresh", "LOGIN_FAILED|SESSION_TOKEN_REUSED", refresh_token=token)
        link = self.post("send_link", email=email)["code"]
        token = self.post("use_link", code=link)["refresh_token"]
        self.post("log_out", account=account)
        for ended in (newer, token):
            self.post("refresh", "LOGIN_FAILED", refresh_token=ended)

        passkey = Authenticator(self.origin, self.post)
        self.post("add_passkey", **passkey.register(account))
        use = passkey.sign() | {"id": "", "email": email}
        assert self.post("use_passkey", **use)["account"] == account
        self.post("use_passkey", "LOGIN_FAILED", **use)
        use = Authenticator(self.origin, self.post).sign() | {"id": "", "email": email}
        self.post("use_passkey", "LOGIN_FAILED", **use)

        change = {"account": account, "old": email, "new": new_email}
        self.post("confirm_email", "WRONG_CODE", code="guessed")
        self.post("confirm_email", code=self.post("new_email", **change)["code"])
        self.post("log_in", "LOGIN_FAILED", **right)
        right["email"] = wrong["email"] = new_email
        assert self.post("log_in", **right)["account"] == account

        # The third failure locks the account, even for the right password.
        for login in (wrong, wrong, wrong, right):
            self.post("log_in", "LOGIN_FAILED", **login)
        [found] = self.post("find", name=word)["accounts"]
        assert found["name"] == account, found
        assert found["restrictions"][0]["code"] == "login_failures", found

        deleted = self.post("delete", account=account)["account"]
        assert deleted["state"] == "ACCOUNT_STATE_PENDING_DELETION", deleted
        self.post("log_in", "LOGIN_FAILED", **right)
        with self.lock:
            self.rounds += 1

    def go_on(self) -> None:
        while not self.ended.is_set():
            self.go_through_everything()


def main() -> None:
    people, count = People(sys.argv[1]), int(sys.argv[2])
    with ThreadPoolExecutor(count) as pool:
        for first in [pool.submit(people.go_through_everything) for _ in range(count)]:
            first.result()
        print("ready", flush=True)
        more = [pool.submit(people.go_on) for _ in range(count)]
        sys.stdin.read()
        people.ended.set()
        for rounds in more:
            rounds.result()
    print(json.dumps({"rounds": people.rounds, "slowest_s": people.slowest}))


if __name__ == "__main__":
    main()
