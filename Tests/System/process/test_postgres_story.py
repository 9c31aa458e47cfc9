"""Whatever happens to the database, a page is right or loads again. Tests/Searches/check_postgres.py plays longer stories."""

import unittest

from harness.database_story import Story, draw_acts
from harness.javascript import install

SEED = 7


class StoryTests(unittest.TestCase):
    def test_after_each_kind_of_fault_every_page_equals_the_database(self):
        with Story(SEED, install(type(self))) as story:
            story.play(draw_acts(SEED, 9))
