// The types of the page's copy of uPlot, from the package of the same version.

import uPlot = require("../../.venv/web/node_modules/uplot");
export default uPlot;
