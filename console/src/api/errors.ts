const ORIGINS_SETTING = "api.allowed_origins";

/** The texts that have no reason code: warnings, errors of the native API, and errors of older nodes. */
const PHRASES = {
  rejectedOrigin: ORIGINS_SETTING,
  rejectedPageOrigin: "origin",
  otherActiveVersion: "another version is active",
  changedState: "has changed since it was reviewed",
  checkAndSet: "check-and-set",
  keyExisted: "already existed",
};

export const hasPhrase = (text: string, phrase: keyof typeof PHRASES): boolean => text.includes(PHRASES[phrase]);

/** A failed request to the native API or Vault's API. */
export class ApiError extends Error {
  /** The HTTP status, or 0 if no response arrived. */
  readonly status: number;
  /** The native API's error code. Empty for Vault's API. */
  readonly code: string;
  /** The response's JSON, for routes that report more than a message. */
  readonly body: unknown;
  /** The reason code of Vault's API, such as `cas_mismatch`. Empty if the node sent none. */
  readonly reason: string;

  constructor(status: number, code: string, message: string, body?: unknown, reason = "") {
    super(message);
    this.status = status;
    this.code = code;
    this.body = body;
    this.reason = reason;
  }

  /** Reads the error body of either API. */
  static async from(response: Response): Promise<ApiError> {
    const body: { error?: { code?: string; message?: string }; errors?: string[] } | null = await response
      .json()
      .catch(() => null);
    // Vault's API wraps a single message in "1 error occurred: * …".
    const messages = body?.errors?.map((message) => message.replace(/^1 error occurred:\s*\* /, "").trim());
    const message = body?.error?.message || messages?.join("\n") || `the node responded with ${response.status}`;
    if (response.status === 403 && hasPhrase(message, "rejectedOrigin")) return ApiError.forRejectedOrigin();
    return new ApiError(
      response.status,
      body?.error?.code ?? "",
      message,
      body,
      response.headers.get("conclave-reason") ?? "",
    );
  }

  /** The node does not take this page's origin for its own. */
  static forRejectedOrigin(): ApiError {
    const cause = "the node rejects requests from this address, probably because a proxy changes the Host header";
    return new ApiError(403, ORIGINS_SETTING, `${cause}. Add "${location.origin}" to ${ORIGINS_SETTING} on every node`);
  }

  get isDenied(): boolean {
    return this.status === 403 && this.code !== ORIGINS_SETTING;
  }

  get isNotFound(): boolean {
    return this.status === 404;
  }

  /** A server on which the request depends, such as a directory, is down or sent an invalid response. */
  get isProviderFailure(): boolean {
    return this.status === 424;
  }

  get isUnavailable(): boolean {
    return this.status === 0 || this.status >= 502;
  }
}

export const hasStatus = (error: unknown, status: number): error is ApiError =>
  error instanceof ApiError && error.status === status;

export function isCasFailure(error: unknown): boolean {
  if (!(error instanceof ApiError)) return false;
  return error.reason
    ? ["cas_mismatch", "cas_required"].includes(error.reason)
    : hasPhrase(error.message, "checkAndSet");
}

/** For `.catch`: turns an error with one of these statuses into `undefined`. */
export function ignoreStatus(...statuses: number[]): (error: unknown) => undefined {
  return (error) => {
    if (statuses.some((status) => hasStatus(error, status))) return undefined;
    throw error;
  };
}
