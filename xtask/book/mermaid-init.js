// Replaces the script of mdbook-mermaid, which fails on the theme buttons of mdBook 0.5.
mermaid.initialize({ startOnLoad: true, flowchart: { rankSpacing: 30 } });
