"""The machine for the rooms of a Python subscription, without a node."""

from harness.python_client import tidings

Event, Rooms, Options = tidings._connection.Event, tidings._rooms.Rooms, tidings._rooms.Options


def message(topic, data, id=""):
    fields = {"topic": topic, "data": data, "time": "2030-01-01T00:00:00Z"}
    return Event(id, message=tidings._messages.decode_message(fields, id))


def notice(name, **fields):
    return Event(notice=f"tidings.{name}", fields=fields)


def play(rooms, *events):
    """Lets the next request get these events. Returns its plan."""
    plan = rooms.make_plan()
    for event in events:
        rooms.handle(plan, event)
    return plan


def taken(rooms):
    return [(item.content.data, item.cursor) for item in iter(rooms.inbox.take, None)]


def with_room_set_aside(*filters):
    """The room `aside` has stopped at the cursor 1, and has its grant again."""
    rooms = Rooms([*filters, "aside"], (), "1", Options({}))
    play(rooms, Event("1"))
    play(rooms, notice("refused", topic="aside", status=503), Event("5"))
    rooms.receive_grants([rooms.rooms["aside"]], None)
    return rooms


def test_return_in_parts():
    """Python: a room that returns delivers its messages at each checkpoint, and continues there after a break"""
    rooms = with_room_set_aside("kept")
    start = notice("starting"), message("aside", "a"), notice("checkpoint", addedCursor="2"), message("aside", "b")
    broken = play(rooms, *start)
    assert (broken.query["cursor"], broken.query["addedCursor"], taken(rooms)) == ("5", "1", [("a", "1")])
    again = play(rooms, notice("starting"), message("aside", "b"), notice("started", cursor="6"))
    assert (again.query["addedCursor"], taken(rooms)) == ("2", [("b", "6")])
    assert "added" not in rooms.make_plan().query


def test_return_with_overlap():
    """Python: a room that returns repeats nothing that another filter has delivered meanwhile"""
    rooms = with_room_set_aside("#")
    start = message("aside", "a"), notice("checkpoint", addedCursor="2"), message("aside", "b")
    play(rooms, notice("starting"), *start, notice("started", cursor="6"))
    assert (taken(rooms), rooms.inbox.cursor) == ([], "6")


def test_full_inbox_waits_at_checkpoint():
    """Python: a room that returns to a slow reader stops at a checkpoint, and does not fill the memory"""
    rooms = with_room_set_aside("kept")
    plan = play(rooms, notice("starting"), *(message("aside", number) for number in range(1_000)))
    assert not rooms.must_wait(plan)
    rooms.handle(plan, notice("checkpoint", addedCursor="2"))
    assert rooms.must_wait(plan)
    rooms.stall(plan, has_waited=True)
    assert (plan.is_over, rooms.make_plan(), len(taken(rooms))) == (True, None, 1_000)
    assert rooms.make_plan().query["addedCursor"] == "2"


def test_snapshot():
    """Python: the snapshot of a cursor from PostgreSQL stays in the cursors of the items, and in the next request"""
    rooms = Rooms(["a"], (), "1~db-7-50-100", Options({}))
    play(rooms, message("a", "new", id="2"))
    assert (taken(rooms), rooms.make_plan().query["cursor"]) == ([("new", "2~db-7-50-100")], "2~db-7-50-100")
