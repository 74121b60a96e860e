"""The app of the recipes, and stand-ins for the services that they call."""

import mortarmq

effects: list[str] = []


def reserve(order: int) -> None:
    effects.append(f"reserve {order}")


def release(order: int) -> None:
    effects.append(f"release {order}")


def charge(order: int) -> str:
    effects.append(f"charge {order}")
    return f"payment-{order}"


def refund(payment: str) -> None:
    effects.append(f"refund {payment}")


def ship(order: int) -> None:
    if order == 13:
        raise ConnectionError("the carrier does not answer")
    effects.append(f"ship {order}")


def notify(text: str) -> None:
    effects.append(text)


def ask_model(transcript: list[str]) -> str:
    """Stands for a language model, which wants one command run and then answers."""
    if transcript[-1].startswith("please "):
        return "run: " + transcript[-1].removeprefix("please ")
    return f"I saw {len(transcript)} lines, the last being: {transcript[-1]}"


def run_tool(command: str) -> str:
    effects.append(command)
    return "it worked"


app = mortarmq.App(strict=True, check_replay=True, history="7d", history_steps=True)
