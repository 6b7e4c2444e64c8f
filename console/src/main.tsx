// The entry point of the console.

import "./styles/tokens.css";
import "./styles/base.css";
import "./components";

import { render } from "preact";
import { watchSession } from "./api/session";
import { App } from "./app/App";
import { startTheme } from "./app/theme";
import { startRouter } from "./lib/router";
import { startLogin } from "./pages/login/flows";

startTheme();
startRouter();
watchSession();
void startLogin();
render(<App />, document.getElementById("app") ?? document.body);
