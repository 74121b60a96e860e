from datetime import timedelta

import mortarmq
from services import app, notify


@app.task
def claim(expense: str, within: timedelta = timedelta(days=3)) -> str:
    job = mortarmq.current_job()
    job.step("ask", notify, f"please decide on {expense}")
    decision = job.first("decision", "approved", "rejected", timeout=within)
    if decision is None:
        job.step("escalate", notify, f"nobody has decided on {expense}")
        return "expired"
    return f"{decision.name} by {decision.value}"
