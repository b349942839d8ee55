# What the nodes of compose.yml share, beside its variables. They admit only built-in users.
sources:
  users: {type: builtin}
mqtt:
  sources: [users]
