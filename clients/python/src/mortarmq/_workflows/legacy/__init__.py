"""The replays that guess. `Workflow` chooses between them and the `Sequencer`.

`Replay` guesses the timing of branches whose calls lack the facts of the rule keep_races. Programs
without an edition need it, and so do the workflows that began before their edition.
`GuessingSequencer` guesses why a saved call does not come, as edition 0.8 does.
"""
