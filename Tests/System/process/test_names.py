"""The public names of every release still exist, as docs/reference/compatibility.md promises."""

import datetime

from harness import names, releases
from harness.node import ROOT


def test_names_stay():
    """No route, field, option, metric or export of a release is gone without notice"""
    present, changelog = names.current(), (ROOT / "docs/changelog.md").read_text()
    assert {name.split()[0] for name in present} == names.KINDS.keys()
    files = {releases.FOLDER / f"{version}.names.txt" for version in releases.released_versions()} | set(
        releases.FOLDER.glob("*.names.txt")
    )
    for file in files:
        assert file.exists(), "run Tests/System/releases/add with the build of this release"
        version, kept = file.name.removesuffix(".names.txt"), set(file.read_text().splitlines())
        gone = names.gone_too_early(version, kept, present, changelog, datetime.date.today())
        assert gone == [], f"users of {file.name} rely on these names: keep them, and deprecate them in the changelog"


def test_notice():
    """A name and its parts can go a year after the release that has deprecated it"""
    kept = {"tidings pub --key", "tidings publish --key", "tidings sub --last", "alert Stays"}
    changelog = "## 3.0.0, not released yet\n- Deprecated: `tidings sub`\n## 2.0.0, 2030-01-01\n### Commands\n- Deprecated: `tidings pub`. Use `tidings publish`.\n"
    assert len(names.gone_too_early("1.0.0", kept, {"alert Stays"}, changelog, datetime.date(2030, 12, 31))) == 3
    assert names.gone_too_early("1.0.0", kept, {"alert Stays"}, changelog, datetime.date(2031, 1, 1)) == [
        "tidings publish --key",
        "tidings sub --last",
    ]


def test_names_are_free_until_the_first_publication(monkeypatch):
    """The changelog must still name them. What was removed before the first publication stays removed"""
    kept = {"swift Old .next", "swift Older .next", "chart a", "chart b", "chart c"}
    changelog = "- Renamed: `swift Old` is now `New`.\n- Removed: `chart a` and\n  `chart b`. Use `chart c`.\n"
    unlisted = ["chart c", "swift Older .next"]
    for first_published, gone in ((None, unlisted), ("0.10.0", unlisted), ("0.9.0", sorted(kept))):
        monkeypatch.setattr(names, "FIRST_PUBLISHED", first_published)
        assert names.gone_too_early("0.9.0", kept, set(), changelog, datetime.date.today()) == gone
