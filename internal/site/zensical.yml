# build.py adds the navigation, the URL and llms.txt. There is no repo_url and no
# web font, because each would make a reader's browser call another host.
site_name: MortarMQ
site_description: >-
  A job queue, a workflow engine and an event log in one program, with libraries for Python,
  TypeScript and Go.
docs_dir: pages
use_directory_urls: false
extra_css: [assets/site.css]
theme:
  font: false
  icon:
    logo: lucide/brick-wall
  features:
    - content.code.copy
    - content.tabs.link # remembers the language, for all pages
    - navigation.footer
    - navigation.prune
    - navigation.tabs
    - toc.follow
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: { icon: lucide/sun, name: Switch to dark mode }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: { icon: lucide/moon, name: Switch to light mode }
markdown_extensions:
  - attr_list
  - tables
  - toc: { permalink: true, toc_depth: 3 }
  - pymdownx.escapeall
  - pymdownx.highlight: { pygments_lang_class: true }
  - pymdownx.superfences
  - pymdownx.tabbed: { alternate_style: true }
plugins:
  - search
  - tags
  - mkdocstrings:
      handlers:
        python:
          paths: [python]
          options:
            docstring_section_style: list
            extensions: [python_members.py]
            filters: ["!^_", "^__call__$"]
            inherited_members: true
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_if_no_docstring: true
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            signature_crossrefs: true
