// Shows the chat. chat/src/page.rs makes the calls, and calls `view`.

import init, { Chat } from "./chat.js";

const MAX_LINES = 1000;
const $ = (selector) => document.querySelector(selector);
const state = { isConnected: false, pages: 1 };

function update(change) {
  Object.assign(state, change);
  $("#state").textContent = state.isConnected ? `${state.pages} online` : "Connecting…";
  $("#state").classList.toggle("connected", state.isConnected);
}

globalThis.view = {
  connected(isConnected) {
    if (isConnected && !state.isConnected) $("#error").textContent = "";
    update({ isConnected });
  },
  online: (pages) => update({ pages }),
  line(millis, name, text) {
    const line = $("template").content.firstChild.cloneNode(true);
    const [author, time, body] = line.children;
    // Unlike `innerHTML`, `textContent` does not interpret the text of other users.
    author.textContent = name;
    body.textContent = text;
    time.textContent = new Date(millis).toLocaleTimeString([], { timeStyle: "short" });
    line.classList.toggle("own", name === $("#name").value);
    const { scrollHeight, scrollTop, clientHeight } = $("#lines");
    const isAtEnd = scrollHeight - scrollTop - clientHeight < 40;
    $("#lines").append(line);
    if ($("#lines").childElementCount > MAX_LINES) $("#lines").firstElementChild.remove();
    if (isAtEnd || line.matches(".own")) line.scrollIntoView({ block: "nearest" });
  },
};

async function send(chat) {
  const text = $("#text").value;
  $("#text").value = $("#error").textContent = "";
  try {
    await chat.say($("#name").value, text);
  } catch (error) {
    // The field can contain another message by now.
    $("#text").value = [$("#text").value, text].filter(Boolean).join(" ");
    $("#error").textContent = error.message;
  }
}

try {
  $("#name").value = `Guest ${Math.ceil(Math.random() * 99)}`;
  await init();
  const chat = await Chat.join(await (await fetch("ticket")).text());
  $("form").onsubmit = (event) => {
    event.preventDefault();
    send(chat);
  };
  $("button").disabled = false;
  await chat.follow();
} catch (error) {
  $("#error").textContent = error.message;
}
