import mortarmq
from services import app, ask_model, run_tool


@app.task
def agent(goal: str) -> str:
    job = mortarmq.current_job()
    transcript = [goal]
    for turn in range(50):
        reply = job.step(f"think-{turn}", ask_model, transcript)
        if not reply.startswith("run: "):
            return reply
        command = reply.removeprefix("run: ")
        job.set_status("proposal", {"signal": f"allow-{turn}", "command": command})
        if not job.wait_for_signal(f"allow-{turn}", timeout="1d", type=bool):
            transcript += [reply, "that was not allowed"]
            continue
        try:
            output = job.options(attempts=1).step(f"run-{turn}", run_tool, command)
        except mortarmq.StepFailed as failure:
            output = f"that failed: {failure.message}"
        transcript += [reply, output]
    raise mortarmq.Reject("the agent found no answer in 50 turns")
