"""What the guides for Pydantic AI leave to the reader's application. The tests talk to it through files in its folder."""

import asyncio
import os
import pathlib
import signal

import fastapi
from pydantic_ai import Agent
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel


def current_user(user: str = fastapi.Header()):
    return user


async def stream_answer(messages, _):
    question = messages[-1].parts[-1].content
    if question == "count":
        for number in range(150):
            yield f"{number} é "
            await asyncio.sleep(0.1)
        return
    yield "Forty"
    if question == "throw":
        raise RuntimeError("The model is overloaded.")
    try:
        # Any other question names the file that lets the model continue.
        while not os.path.exists(question):
            await asyncio.sleep(0.02)
    except asyncio.CancelledError:
        pathlib.Path(f"{question}.cancelled").touch()
        raise
    yield "-two."


agent = Agent(FunctionModel(stream_function=stream_answer))


def ask_for_refund(messages, _):
    last = messages[-1].parts[-1]
    return ModelResponse([ToolCallPart("refund", {"order": 7}) if len(messages) == 1 else TextPart(last.content)])


model = FunctionModel(ask_for_refund)


class Payments:
    def refund(self, order, idempotency_key):
        """The first refund kills its worker."""
        is_first = not os.path.exists("refunds")
        with open("refunds", "a") as refunds:
            print(order, idempotency_key, file=refunds)
        if is_first:
            os.kill(os.getpid(), signal.SIGKILL)
        return "Refunded."


payments = Payments()
