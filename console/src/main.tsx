// The entry point of the console.

import "./styles/tokens.css";
import "./styles/base.css";
import "./components";

import { render } from "preact";
import { renewWhileActive } from "./api/renewal";
import { watchSession } from "./api/session";
import { App } from "./app/App";
import { keepWorkAcrossLogins, warnBeforeSessionEnds } from "./app/interruptions";
import { startTheme } from "./app/theme";
import { startRouter } from "./lib/router";
import { warnBeforeUnload } from "./lib/unsaved";
import { startLogin } from "./pages/login/flows";

startTheme();
startRouter();
watchSession();
renewWhileActive();
warnBeforeSessionEnds();
keepWorkAcrossLogins();
warnBeforeUnload();
void startLogin();
render(<App />, document.getElementById("app") ?? document.body);
