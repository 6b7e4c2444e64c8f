import { Page } from "../../components";

export const SecretsPage = () => <Page title="Secrets">{null}</Page>;
