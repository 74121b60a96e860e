import mortarmq
from services import app, ask_model, run_tool


@app.task
def agent(goal: str) -> str:
    job = mortarmq.current_job()
    once = job.options(at_most_once=True, timeout="10m")
    transcript = [goal]
    for turn in range(50):
        reply = job.step(f"think-{turn}", ask_model, transcript)
        if not reply.startswith("run: "):
            return reply
        command = reply.removeprefix("run: ")
        if not job.ask(f"allow-{turn}", command, timeout="1d"):
            transcript += [reply, "that was not allowed"]
            continue
        try:
            transcript += [reply, once.step(f"run-{turn}", run_tool, command)]
        except mortarmq.StepFailed as failure:
            return f"check whether '{command}' has run: {failure.message}"
    raise mortarmq.Reject("the agent found no answer in 50 turns")
