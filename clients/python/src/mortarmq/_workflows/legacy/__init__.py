"""The replay of workflows whose calls lack the facts of the rule keep_races.

It guesses the timing of branches. Programs without the edition need it, and so do the workflows
that began before the edition. `Workflow` chooses between it and the `Sequencer`.
"""
