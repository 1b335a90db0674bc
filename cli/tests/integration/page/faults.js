// What is wrong with the page as it is laid out now: overflow to the side, a member left alone in its row,
// and text below the AA contrast of 4.5.
(() => {
  const luminance = (colour) => {
    const linear = (value) => (value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4);
    const [red, green, blue] = colour.match(/[\d.]+/g).map((value) => linear(value / 255));
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
  };
  const background = (element) => {
    const own = getComputedStyle(element).backgroundColor;
    return own === "rgba(0, 0, 0, 0)" ? background(element.parentElement) : own;
  };
  const root = document.documentElement;
  const faults = root.scrollWidth > root.clientWidth ? [`the page is ${root.scrollWidth} pixels wide`] : [];
  for (const element of document.querySelectorAll("header *, main *")) {
    if (!element.checkVisibility() || ![...element.childNodes].some((child) => child.nodeValue?.trim())) continue;
    const style = getComputedStyle(element);
    const ratio = luminance(element instanceof SVGElement ? style.fill : style.color) / luminance(background(element));
    if (Math.max(ratio, 1 / ratio) < 4.5) faults.push(`too little contrast: ${element.textContent}`);
    if (element.getBoundingClientRect().right > root.clientWidth) faults.push(`cut off: ${element.textContent}`);
  }
  const tops = [...document.querySelectorAll("#members li")].map((card) => card.offsetTop);
  const alone = tops.filter((top) => tops.indexOf(top) === tops.lastIndexOf(top));
  if (alone.length > 0 && alone.length < tops.length) faults.push("a member is alone in its row");
  return faults;
})();
