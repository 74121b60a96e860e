version: 2
updates:
  - package-ecosystem: gomod
    directory: /
    schedule:
      interval: weekly
    groups:
      modules:
        patterns: ["*"]
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/prepare, /.github/actions/latest-go]
    schedule:
      interval: weekly
