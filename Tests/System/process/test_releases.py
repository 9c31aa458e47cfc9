"""This build reads the data directories and backups of all releases."""

import time

import pytest

from harness import releases


@pytest.fixture(scope="module")
def fresh_sample(tmp_path_factory):
    """What this build would keep if it were released today."""
    file = tmp_path_factory.mktemp("sample") / f"fresh{releases.SUFFIX}"
    releases.write(file, moment=time.time() - 3 * 365 * 86_400)  # As old as a kept sample will be.
    assert file.stat().st_size < 200_000
    return file


@pytest.mark.parametrize(
    ("version", "start"),
    [
        pytest.param(version, start, marks=[pytest.mark.slow] * (version == "fresh"))
        for version in [*sorted({*releases.released_versions(), *releases.kept_versions()}), "fresh"]
        for start in releases.STARTS
    ],
)
def test_data_directories(request, version, start):
    """With the directories or a backup of any release, all its clients continue with their cursors and tokens"""
    file = (
        request.getfixturevalue("fresh_sample")
        if version == "fresh"
        else releases.FOLDER / f"{version}{releases.SUFFIX}"
    )
    assert file.exists(), "run Tests/System/releases/add with the build of this release"
    releases.check(file, start)
