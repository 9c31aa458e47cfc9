"""The oracle: it knows what was stored and what was lost, and judges what real clients have given to their applications.

story.py draws what happens from a seed, devices.py drives the clients, and judge.py decides. Only the judge knows the promise.
"""
