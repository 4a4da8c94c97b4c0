// Conveniences for the forms that change facts. All of those forms also work without this script.

/** Keep "Select all" and the count in step with the checkboxes of the list. */
function trackSelection(form) {
  const all = form.querySelector("[data-select-all]");
  const boxes = [...form.querySelectorAll(".pick input")];
  const update = () => {
    const count = boxes.filter((box) => box.checked).length;
    all.checked = count > 0 && count === boxes.length;
    all.indeterminate = count > 0 && count < boxes.length;
    form.querySelector("[data-selected-count]").textContent = `${count} of ${boxes.length} selected`;
  };
  form.addEventListener("change", (event) => {
    if (event.target === all) for (const box of boxes) box.checked = all.checked;
    update();
  });
  addEventListener("pageshow", update); // the browser restores the checkboxes after Back
  update();
}

const selectAll = document.querySelector("[data-select-all]");
if (selectAll) trackSelection(selectAll.form);

// Opening a form moves the focus to its first field.
document.addEventListener("click", (event) => {
  const fold = event.target.closest(".fold > summary")?.parentElement;
  if (!fold || fold.open || event.defaultPrevented) return;
  event.preventDefault();
  fold.open = true;
  const field = fold.querySelector("textarea, input:not([type=hidden])");
  field.focus();
  field.setSelectionRange(field.value.length, field.value.length);
});

// Ctrl+Enter submits a text, and Escape closes its form.
document.addEventListener("keydown", (event) => {
  const { key, target } = event;
  if (event.isComposing || event.defaultPrevented) return;
  const fold = target.closest(".fold[open]");
  if (key === "Escape" && fold) {
    fold.open = false;
    fold.querySelector("summary").focus();
  } else if (key === "Enter" && (event.ctrlKey || event.metaKey) && target.matches(".fields :is(textarea, input)")) {
    event.preventDefault();
    target.form?.querySelector("button.main")?.click(); // the Resolve form has no main button, as a keystroke must not choose true or false
  }
});

// Block double submission. The second request would be refused as outdated, and only that error would be shown.
const RESEND_MS = 3000;
let sent = { form: null, at: 0 };
addEventListener("submit", (event) => {
  if (event.defaultPrevented || (event.submitter?.formMethod || event.target.method) !== "post") return;
  if (event.target === sent.form && event.timeStamp - sent.at < RESEND_MS) event.preventDefault();
  else sent = { form: event.target, at: event.timeStamp };
});
