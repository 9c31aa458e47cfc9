# README.md in this folder explains how to build the site. hooks.py creates the navigation.
site_name: Tidings
site_description: A publish/subscribe server whose subscribers resume without gaps or duplicates
docs_dir: ..
site_dir: ../../.build/site
strict: true
use_directory_urls: false # The site also works from a folder, without a web server.
hooks: [hooks.py]
# An example's page would replace its README. hooks.py shows it as source code.
exclude_docs: examples/*/index.html

plugins:
  - search:
      # The search matches each word of a question as a prefix, and has no stemmer. So three things end a word here:
      # punctuation, or CORS would miss "(CORS)"; filler words, or "is" would find "isolate"; and the s of a plural.
      separator: '[\s\-,:;!?=()\[\]"/]+|\.(?!\d)|\b(?:[Aa]n?|and|[Aa]re|[Cc]an|[Dd]o|[Dd]oes|for|[Hh]ow|[Ii]|in|[Ii]s|it|[Mm]y|not|of|on|[Tt]he|to|[Ww]hat|with)\b|(?<=[a-z]{3})(?<!s)(?<!http)s\b'
      fields:
        title: {boost: 5} # With the default of 1,000, any heading with one word of a question would beat its answer.
        tags: {boost: 1}

theme:
  name: material
  font: false # Pages load nothing from other servers.
  logo: site/logo.svg
  favicon: site/logo.svg
  features: [content.code.copy, content.tabs.link, navigation.sections, navigation.tabs, navigation.top, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: custom
      accent: custom
      toggle: {icon: material/weather-night, name: Dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: custom
      accent: custom
      toggle: {icon: material/weather-sunny, name: Light mode}

extra_css: [site/style.css]

markdown_extensions:
  - pymdownx.highlight:
      pygments_lang_class: true
      extend_pygments_lang: [{name: json5, lang: javascript}, {name: tsx, lang: typescript}]
  - pymdownx.magiclink
  - pymdownx.superfences
  - pymdownx.tabbed: {alternate_style: true}
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}} # The anchors of GitHub.
