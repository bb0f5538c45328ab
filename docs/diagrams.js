// Draws the Mermaid diagrams of a page, and again whenever the theme changes.

const prefersDark = matchMedia("(prefers-color-scheme: dark)");
let diagramsDrawn = 0;

async function drawDiagrams() {
  const theme = document.body.dataset.theme;
  const isDark = theme === "dark" || (theme !== "light" && prefersDark.matches);
  mermaid.initialize({ startOnLoad: false, theme: isDark ? "dark" : "default" });
  for (const diagram of document.querySelectorAll("pre.diagram")) {
    diagram.dataset.source ??= diagram.textContent;
    diagramsDrawn += 1;
    const { svg } = await mermaid.render(`diagram-${diagramsDrawn}`, diagram.dataset.source);
    diagram.innerHTML = svg;
    diagram.style.textAlign = "center";
  }
}

prefersDark.addEventListener("change", drawDiagrams);
new MutationObserver(drawDiagrams).observe(document.body, { attributeFilter: ["data-theme"] });
drawDiagrams();
