"""A box office on the web, which survives its process.

It has orders with idempotency keys, holds that expire, a stream of events, and a webhook that gets
each event at least once. It needs FastAPI, Uvicorn and HTTPX. Start it twice, with two ports:

    ADDRESS=127.0.0.1:8001 WEBHOOK=http://127.0.0.1:8000/ uvicorn box_office:app --port 8001
"""

import json
import os
from typing import Annotated, Any, ClassVar

import httpx
from fastapi import FastAPI, Header
from fastapi.responses import StreamingResponse
from pydantic import BaseModel

import outlive


class Booking(BaseModel):
    """A seat that is held or paid."""

    customer: str
    until: float | None
    """None once it is paid."""


class Notice(BaseModel):
    """What has happened to a seat."""

    what: str
    seat: int
    customer: str
    late_ms: int = 0


class Hall(BaseModel):
    """The replicated state."""

    EVENT: ClassVar = Notice

    seats: dict[int, Booking] = {}

    @outlive.command
    def hold(self, seat: int, customer: str, for_ms: int) -> dict[str, Any]:
        """Keep a free seat for a while."""
        if seat in self.seats:
            return {"Refused": "taken"}
        until = outlive.now() + for_ms / 1000
        outlive.schedule(seat, for_ms / 1000, self.expire, seat, until)
        outlive.emit(Notice(what="held", seat=seat, customer=customer))
        self.seats[seat] = Booking(customer=customer, until=until)
        return {"Held": {"until_ms": round(until * 1000)}}

    @outlive.command
    def pay(self, seat: int, customer: str) -> dict[str, Any]:
        """Keep a held seat permanently."""
        booking = self.seats.get(seat)
        if not booking or booking.customer != customer or booking.until is None:
            return {"Refused": "not held"}
        booking.until = None
        outlive.cancel(seat)
        outlive.emit(Notice(what="paid", seat=seat, customer=customer))
        return {"Paid": None}

    @outlive.command
    def expire(self, seat: int, due: float) -> None:
        """Free a seat that was not paid in time."""
        customer, late_ms = self.seats.pop(seat).customer, round((outlive.now() - due) * 1000)
        outlive.emit(Notice(what="expired", seat=seat, customer=customer, late_ms=late_ms))

    @outlive.query
    def bookings(self) -> dict[int, Booking]:
        """Return the seats that are not free."""
        return self.seats


class Pay(BaseModel):
    """The order to pay."""

    seat: int
    customer: str


class Hold(Pay):
    """The order to hold a seat."""

    for_ms: int


hall = outlive.Pair("hall", Hall, address=os.environ["ADDRESS"])
app, webhook = FastAPI(), httpx.AsyncClient(trust_env=False)
app.add_middleware(outlive.PairMiddleware, pair=hall)


@app.post("/orders")
async def order(
    body: dict[str, Hold | Pay], idempotency_key: Annotated[str, Header()]
) -> dict[str, Any]:
    """Carry out an order once, however often it is sent."""
    (it,) = body.values()
    if isinstance(it, Hold):
        return await hall.call(Hall.hold, it.seat, it.customer, it.for_ms, key=idempotency_key)
    return await hall.call(Hall.pay, it.seat, it.customer, key=idempotency_key)


@app.get("/seats")
async def seats() -> dict[str, dict[int, Booking]]:
    """List the bookings."""
    return {"Seats": await hall.call(Hall.bookings)}


@app.get("/events")
async def events(last_event_id: Annotated[int | None, Header()] = None) -> StreamingResponse:
    """Stream the events. A client that comes back gets those that it has missed."""
    following = await hall.events(last_event_id)
    lines = (f"id: {it.id}\ndata: {json.dumps(flat(it))}\n\n" async for it in following)
    return StreamingResponse(lines, media_type="text/event-stream")


@hall.consumer("webhook")
async def notify(events: list[outlive.Event[Notice]]) -> None:
    """Call the webhook. It can get an event twice, and knows it by its id."""
    response = await webhook.post(os.environ["WEBHOOK"], json=[flat(it) for it in events])
    response.raise_for_status()


def flat(event: outlive.Event[Notice]) -> dict[str, Any]:
    """Put an event's id among its fields."""
    return {"id": event.id, **event.data.model_dump()}
