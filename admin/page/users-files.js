// Import and export of the built-in users.
import { download, needs, operate, upload } from "./api.js";
import { button, checkbox, form, h, input, save, select, submit, toast, update } from "./dom.js";
import { capital, count } from "./format.js";

/** @type {[string, string][]} */
const formats = [["yaml", "YAML, with user groups and the policy"], ["csv", "CSV, for a spreadsheet"],
  ["mosquitto-passwords", "Password file of mosquitto"], ["mosquitto-acl", "ACL file of mosquitto"]];

/** @param {AbortSignal} signal */
export function exportUsers(signal) {
  operate({
    title: "Export the users", verb: "Export", text: "Keep a file with hashes secret: weak passwords can be guessed from it.",
    fields: [select("Format", "format", formats), checkbox("Include the hashes of the passwords", "hashes")],
  }, async ({ format, hashes }) => {
    const file = { "yaml": "users.yml", "csv": "users.csv", "mosquitto-acl": "acl" }[format] ?? "passwd";
    save(file, await download("/users/export?" + new URLSearchParams({ format, hashes: String(!!hashes) }), signal, () => {}));
    return "The users are exported.";
  });
}

/** @param {string} tone @param {string} text */
function notices(tone, text) {
  const [first, ...rest] = text.split("\n"), notice = h("p", "notice " + tone, first);
  return rest.length ? [notice, h("pre", { class: "text", tabindex: 0 }, rest.map((line) => h("div", {}, line)))] : [notice];
}

/** Opens a dialog that stays open with the result, because that may have passwords and many mistakes. */
export function importUsers() {
  if (!needs("operate")) return;
  const chooser = input("File", { name: "file", type: "file", required: true }), outcome = h("div", { class: "problem", role: "status" });
  /** @param {Record<string, string>} values */
  async function run({ existing, generate, random, ignore, dry }) {
    const file = chooser.querySelector("input")?.files?.[0];
    if (!file) return;
    /** @type {string[]} */
    const passwords = [];
    const savePasswords = () => save("passwords.csv", new Blob(passwords, { type: "text/csv" }));
    /** @type {HTMLElement[]} */
    let result = [];
    update(outcome, h("p", "muted", "Checking the file…"));
    try {
      const options = { file: file.name, existing, generate_passwords: generate, random_passwords: random, ignore_unknown_columns: ignore, dry_run: dry };
      await upload("/users/import", options, file, (e) => {
        const [created, updated, unchanged] = [e.created, e.updated, e.unchanged].map((n) => count(n ?? 0));
        if (e.kind === "passwords") passwords.push(e.passwords ?? "");
        else if (e.kind === "progress") update(outcome, h("p", "muted", `Importing: ${count(e.done ?? 0)} of ${count(e.total ?? 0)}`), h("meter", { value: e.done ?? 0, max: e.total }));
        else {
          result = [...notices(e.error ? "bad" : "good", e.error ? capital(e.error) : dry
            ? `The file has no mistakes. It would create ${created}, update ${updated}, and leave ${unchanged} unchanged.`
            : `Created ${created}, updated ${updated}, and left ${unchanged} unchanged.`),
          ...(e.notes ?? []).flatMap((note) => notices("warn", capital(note)))];
        }
      });
    } catch (error) {
      result = notices("bad", error instanceof Error ? error.message : String(error));
    }
    if (passwords.length) savePasswords(); // also after an error, since some of the users may exist
    update(outcome, result, passwords.length > 0 && h("p", "notice warn",
      "The generated passwords are in the download passwords.csv, and nowhere else. ", button("Save it again", savePasswords)));
    if (!dialog.open) toast(result[0]?.textContent ?? ""); // closing it does not stop an import
    outcome.scrollIntoView({ block: "nearest" });
    dispatchEvent(new Event("changed"));
  }
  /** @type {HTMLDialogElement} */
  const dialog = h("dialog", { "aria-labelledby": "import-title", onclose: () => dialog.remove() },
    h("h2", { id: "import-title" }, "Import users"),
    h("p", {}, "From CSV with headings such as name, password and groups, from YAML, from the JSON of EMQX, or from mosquitto: " +
      "its dynamic-security.json, or the password file and then the ACL file. The whole file is checked before anything changes."),
    form(run, chooser,
      select("If a user exists and differs", "existing", [["refuse", "import nothing"], ["keep", "keep it"], ["update", "update it"]]),
      checkbox("Generate passwords for new users without one", "generate"),
      checkbox("The passwords in the file are long and random (much faster)", "random"),
      checkbox("Ignore unknown columns", "ignore"), checkbox("Only check the file", "dry"),
      outcome, h("div", "buttons", button("Close", () => dialog.close()), submit("Import"))));
  document.body.append(dialog);
  dialog.showModal();
}
