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
    directories: [/, /.github/actions/prepare]
    schedule:
      interval: weekly
