# Turns a program's --help into roff. generate.sh sets the variables.

function escaped(text) {
  gsub(/\\/, "\\e", text)
  gsub(/-/, "\\-", text)
  return "\\&" text # or a leading dot would be a request
}

function add(line) { body[part] = body[part] line "\n" }

function show(title) { if (body[title] != "") printf ".SH %s\n%s", title, body[title] }

BEGIN { part = "DESCRIPTION" }

/^Usage:/ { part = "SYNOPSIS"; next }
/^Available Commands:/ { part = "COMMANDS"; next }
/^Flags:/ { part = "OPTIONS"; next }
/^Global Flags:/ { part = "GLOBAL OPTIONS"; next }
/^Use ".*--help"/ { next }
/^$/ { part = "DESCRIPTION"; gap = body[part] != ""; next }

part == "DESCRIPTION" {
  # An indented line is a row of a table, or an example.
  if (!/^ /) {
    add((gap ? ".PP\n" : "") escaped($0))
    gap = 0
    next
  }
  gap = 1
}

# mortarmqd has a flag alone on its line, and what it does indented below it.
part == "OPTIONS" && /^  --[^ ]+( [^ ]+)?$/ { add(".TP\n\\fB" escaped(substr($0, 3)) "\\fR"); below = 1; next }

{ sub(/^ +/, "") }

part == "OPTIONS" && below { add(escaped($0)); next }

part == "SYNOPSIS" { add(".PP\n" escaped($0)); next }

# A flag, a command or a key, and after two spaces what it does.
{
  sub(/\[=true\|false\]/, "")
  if (match($0, /  +/) || (part == "COMMANDS" && match($0, / /))) {
    add(".TP\n\\fB" escaped(substr($0, 1, RSTART - 1)) "\\fR\n" escaped(substr($0, RSTART + RLENGTH)))
  } else {
    add(".IP\n" escaped($0))
  }
}

END {
  printf ".TH %s %s %s MortarMQ\n.nh\n.ad l\n", toupper(name), section, date
  printf ".SH NAME\n%s \\- %s\n", name, summary
  show("SYNOPSIS")
  show("DESCRIPTION")
  show("COMMANDS")
  show("OPTIONS")
  show("GLOBAL OPTIONS")
  printf ".SH SEE ALSO\n%s\n.PP\nThe manual begins at /usr/share/doc/mortarmq/README.md.\n", also
}
