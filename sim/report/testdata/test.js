// The cases of TestBrowser. They use the pages as a reader does.

class Page {
  constructor(html) {
    this.frame = Object.assign(document.createElement("iframe"), {width: 1200, height: 900});
    this.frame.srcdoc = html.replace("<title>", "<script>onerror = e => parent.errors.push(e)<\/script><title>");
    document.body.append(this.frame);
  }
  all(selector) { return [...this.frame.contentDocument.querySelectorAll(selector)]; }
  one(selector) { return this.all(selector)[0]; }
  text(selector) { return this.all(selector).map(e => e.textContent).join("\n"); }
  set(selector, value) {
    this.one(selector).value = value;
    for (const type of ["input", "change"]) this.one(selector).dispatchEvent(new Event(type));
  }
  mouse(type, clientX) { this.one("#lanes").dispatchEvent(new MouseEvent(type, {clientX})); }
}

function want(got, pattern) {
  if (!pattern.test(got)) throw new Error(`${JSON.stringify(got)} is not ${pattern}`);
}

var errors = [];
const [failover, handMade, lostMessage, empty] = pages.map(html => new Page(html));
const ROWS = ".row text:last-child";

const cases = {
  "it opens at the break"() {
    want(failover.text("#verdict, #time"), /^broke\nAt 29.000000 s$/);
    want(failover.all(".marked").length, /^16$/);
  },
  "everybody has a lane"() {
    want(failover.text("#lane option"), /node1\nnode2\nnode3\nclient0\nclient1/);
    const canvas = failover.one("#lanes");
    const x = 90 + (canvas.width - 100) * 22.98 / 29;
    want(canvas.getContext("2d").getImageData(x - 2, 53, 1, 1).data.join(), /^68,68,68,255$/); // node2 is down
  },
  "the slider moves the state of the nodes"() {
    failover.set("#slider", 19e9);
    want(failover.text(".node b"), /leader, epoch \d/);
    want(failover.text(".node .fault"), /split.*cannot reach/);
    failover.set("#slider", 22.5e9);
    want(failover.text(".node b"), /node2: down/);
    want(failover.text(".node .fault"), /^\s*$/);
  },
  "a row shows the disk at its time"() {
    failover.set("#search", "writes entry 2");
    failover.one(".row").dispatchEvent(new Event("click"));
    want(failover.text(".entry.w"), /^2\ne\d/m);
    failover.set("#search", "");
  },
  "keys move the cursor"() {
    failover.one("#focus").click();
    failover.frame.contentDocument.dispatchEvent(new KeyboardEvent("keydown", {key: "PageUp"}));
    want(failover.text("#time"), /At (?!29)/);
  },
  "kinds and lanes filter"() {
    failover.set("#slider", 0);
    failover.set("#lane", failover.all("#lane option").find(o => o.text === "client0").value);
    for (const kind of ["frame", "log", "load"]) failover.one(`#show-${kind}`).click();
    want(failover.text(ROWS), /^(publish .*: ok\n){20}.*$/);
  },
  "dragging zooms"() {
    failover.mouse("mousedown", 300);
    failover.mouse("mouseup", 400);
    want(Math.floor((failover.one("#slider").max - failover.one("#slider").min) / 1e9), /^2$/);
    failover.mouse("dblclick", 300);
    want(failover.one("#slider").min, /^0$/);
  },
  "the linearization is shown"() {
    want(failover.text("#outcome"), /ordered (\d+) of \1 /);
    want(failover.all(".placed").length, /^10$/);
    want(handMade.text(".unplaced"), /^no place · sequence 2/);
  },
  "only possible causes are marked"() {
    want(handMade.text(".marked text:last-child"), /^before.*\narrives$/);
    want([".arrow", ".lost"].map(s => handMade.all(s).length), /^1,1$/);
  },
  "markup stays text"() {
    want(handMade.text("#title"), /<img src=x>/);
    want(handMade.all("[src], [href]").length, /^0$/);
  },
  "it says what is missing"() {
    want(handMade.text("#missing"), /^$/);
    handMade.set("#slider", 10);
    want(handMade.text("#missing"), /complete only for a time: log/);
  },
  "a name in the finding is a search"() {
    handMade.one(".name").click();
    want(handMade.text(ROWS), /^before.*\nagreement.*$/);
  },
  "a finding about a message shows its life"() {
    want(lostMessage.text(ROWS), /^publish \{1 0\}, sequence 1,.*\nunseen.*$/);
    want(lostMessage.all(".marked").length, /^1$/);
  },
  "no script fails, even without events"() {
    want(empty.text("#outcome"), /no acknowledged publish/);
    want(errors.join(), /^$/);
  },
};

onload = () => {
  const lines = Object.entries(cases).map(([name, run]) => {
    try {
      run();
      return `ok ${name}`;
    } catch (e) {
      return `FAIL ${name}: ${e.message}`;
    }
  });
  document.body.textContent = `\n${lines.join("\n")}\n`;
};
